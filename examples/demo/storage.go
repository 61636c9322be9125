//go:build unix

package main

import (
	"context"
	"database/sql"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/redisfence"
)

// storage keeps the number of items in stock.
type storage interface {
	create(ctx context.Context) error // removes the data of an earlier run
	read(ctx context.Context) (int, error)
	write(ctx context.Context, n int) error
	compareAndSet(ctx context.Context, old, n int) error            // errRefused if the stock is no longer old
	raiseToken(ctx context.Context, token lock.Token) error         // from now on, smaller tokens are refused
	writeFenced(ctx context.Context, token lock.Token, n int) error // fence.ErrStale for a smaller token
	Close() error
}

func openStorage(ctx context.Context, url string) (storage, error) {
	if strings.HasPrefix(url, "redis://") {
		o, err := goredis.ParseURL(url)
		if err != nil {
			return nil, err
		}
		return redisStorage{goredis.NewClient(o)}, nil
	}
	db, err := sql.Open("pgx", url)
	if err != nil {
		return nil, err
	}
	return sqlStorage{db}, db.PingContext(ctx)
}

// redisStorage keeps the stock under one key.
type redisStorage struct{ *goredis.Client }

const key = "interlock-demo-stock"

var compareAndSetScript = goredis.NewScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2])
return 1`)

func (r redisStorage) create(context.Context) error { return nil }

func (r redisStorage) read(ctx context.Context) (int, error) { return r.Get(ctx, key).Int() }

func (r redisStorage) write(ctx context.Context, n int) error { return r.Set(ctx, key, n, 0).Err() }

func (r redisStorage) compareAndSet(ctx context.Context, old, n int) error {
	done, err := compareAndSetScript.Run(ctx, r, []string{key}, old, n).Bool()
	if err == nil && !done {
		err = errRefused
	}
	return err
}

func (r redisStorage) raiseToken(ctx context.Context, token lock.Token) error {
	return redisfence.Raise(ctx, r, key, token)
}

func (r redisStorage) writeFenced(ctx context.Context, token lock.Token, n int) error {
	return redisfence.Set(ctx, r, key, token, key, n)
}

// sqlStorage keeps the stock in a table with one row.
type sqlStorage struct{ *sql.DB }

var tokens = fence.Postgres.Table("interlock_stock_tokens")

func (s sqlStorage) create(ctx context.Context) error {
	_, err := s.ExecContext(ctx, `DROP TABLE IF EXISTS interlock_stock, interlock_stock_tokens;
		CREATE TABLE interlock_stock (n BIGINT NOT NULL);
		INSERT INTO interlock_stock VALUES (0)`)
	if err != nil {
		return err
	}
	return tokens.Migrate(ctx, s.DB)
}

func (s sqlStorage) read(ctx context.Context) (n int, err error) {
	err = s.QueryRowContext(ctx, "SELECT n FROM interlock_stock").Scan(&n)
	return n, err
}

func (s sqlStorage) write(ctx context.Context, n int) error {
	_, err := s.ExecContext(ctx, "UPDATE interlock_stock SET n = $1", n)
	return err
}

func (s sqlStorage) compareAndSet(ctx context.Context, old, n int) error {
	r, err := s.ExecContext(ctx, "UPDATE interlock_stock SET n = $1 WHERE n = $2", n, old)
	if err != nil {
		return err
	}
	if rows, err := r.RowsAffected(); err != nil || rows == 1 {
		return err
	}
	return errRefused
}

func (s sqlStorage) raiseToken(ctx context.Context, token lock.Token) error {
	return tokens.Raise(ctx, s.DB, key, token)
}

func (s sqlStorage) writeFenced(ctx context.Context, token lock.Token, n int) error {
	return tokens.Write(ctx, s.DB, key, token, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE interlock_stock SET n = $1", n)
		return err
	})
}
