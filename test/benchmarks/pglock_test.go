package benchmarks

import (
	"context"
	"database/sql"
	"errors"

	"github.com/allisson/go-pglock/v3"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
)

// pglockPeer gets pgx, with which a statement takes one round trip, and a pool that keeps a
// connection for each caller.
var pglockPeer = contestant{name: "go-pglock", open: func(_ context.Context, url string, o options) (client, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	db := stdlib.OpenDB(*config)
	db.SetMaxIdleConns(max(o.callers, 1))
	return pglockClient{db}, nil
}}

type pglockClient struct{ db *sql.DB }

func (c pglockClient) acquire(ctx context.Context, name string) (hold, error) {
	l, err := pglock.NewLock(ctx, advisoryKey(name), c.db)
	if err != nil {
		return nil, err
	}
	if err := l.WaitAndLock(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return pglockHold{&l}, nil
}

func (c pglockClient) close() error { return c.db.Close() }

type pglockHold struct{ l *pglock.Lock }

func (h pglockHold) Release(ctx context.Context) error {
	return errors.Join(h.l.Unlock(ctx), h.l.Close())
}
