package main

import (
	"context"
	"database/sql"
	"errors"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	_ "modernc.org/sqlite"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/etcdfence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/fence/redisfence"
)

func init() {
	for driver, dialect := range map[string]fence.SQL{"pgx": fence.Postgres, "mysql": fence.MySQL, "sqlite": fence.SQLite} {
		addFence(driver, func(ctx context.Context, address, resource string, token lock.Token) error {
			db, err := sql.Open(driver, address)
			if err != nil {
				return err
			}
			return errors.Join(dialect.Migrate(ctx, db), dialect.Raise(ctx, db, resource, token), db.Close())
		})
	}
	addFence("pgxfence", func(ctx context.Context, address, resource string, token lock.Token) error {
		conn, err := pgx.Connect(ctx, address)
		if err != nil {
			return err
		}
		return errors.Join(pgxfence.Migrate(ctx, conn), pgxfence.Raise(ctx, conn, resource, token))
	})
	addFence("redisfence", func(ctx context.Context, address, resource string, token lock.Token) error {
		return redisfence.Raise(ctx, goredis.NewClient(&goredis.Options{Addr: address}), resource, token)
	})
	addFence("etcdfence", func(ctx context.Context, address, resource string, token lock.Token) error {
		client, err := clientv3.NewFromURL(address)
		if err != nil {
			return err
		}
		return etcdfence.Raise(ctx, client, resource, token)
	})
}

// addFence adds a verb whose argument is a token.
func addFence(name string, raise func(ctx context.Context, address, resource string, token lock.Token) error) {
	verbs[name] = func(ctx context.Context, address, resource, text string) (string, error) {
		var token lock.Token
		if err := token.UnmarshalText([]byte(text)); err != nil {
			return "", err
		}
		return text, raise(ctx, address, resource, token)
	}
}
