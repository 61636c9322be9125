package main

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"
	_ "modernc.org/sqlite"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/etcdfence"
	"github.com/interlock-go/lock/fence/httpfence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/mongodb/mongofence"
)

type raiseFunc = httpfence.RaiserFunc

// openFence connects to a storage. Kind is a fence's package, or a driver of database/sql.
func openFence(ctx context.Context, kind, address string) (raiseFunc, error) {
	switch kind {
	case "redisfence":
		return bind(redisfence.Raise, redisClient(address)), nil
	case "redisfence.Set":
		client := redisClient(address)
		return func(ctx context.Context, resource string, token lock.Token) error {
			return redisfence.Set(ctx, client, resource, token, "{"+resource+"}:stock", "sold")
		}, nil
	case "etcdfence":
		client, err := clientv3.NewFromURL(address)
		return bind(etcdfence.Raise, client), err
	case "mongofence":
		client, err := mongo.Connect(mongooptions.Client().ApplyURI(address))
		if err != nil {
			return nil, err
		}
		return bind(mongofence.Raise, client.Database("shop")), nil
	case "pgxfence":
		conn, err := pgx.Connect(ctx, address)
		if err != nil {
			return nil, err
		}
		return bind[pgxfence.Beginner](pgxfence.Raise, conn), pgxfence.Migrate(ctx, conn)
	}
	db, err := sql.Open(kind, address)
	if err != nil {
		return nil, err
	}
	dialect := map[string]fence.SQL{"pgx": fence.Postgres, "mysql": fence.MySQL, "sqlite": fence.SQLite}[kind]
	return bind(dialect.Raise, db), dialect.Migrate(ctx, db)
}

func redisClient(addrs string) goredis.Scripter {
	return goredis.NewUniversalClient(&goredis.UniversalOptions{Addrs: strings.Split(addrs, ",")})
}

func bind[Client any](raise func(context.Context, Client, string, lock.Token) error, client Client) raiseFunc {
	return func(ctx context.Context, resource string, token lock.Token) error {
		return raise(ctx, client, resource, token)
	}
}

// serveFence starts a server whose resources are its paths, and returns its URL.
func serveFence(raise raiseFunc) string {
	path := func(r *http.Request) string { return r.URL.Path }
	return httptest.NewServer(httpfence.Middleware(raise, path, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))).URL
}

// requestUnder returns the response's status code, and the highest token if it names one.
func requestUnder(h *lock.Handle, url string) (string, error) {
	req, err := http.NewRequestWithContext(h.Context(), http.MethodPost, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := (&http.Client{Transport: &httpfence.Transport{}, Timeout: commandTimeout}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	return fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Fencing-Token-Highest")), nil
}
