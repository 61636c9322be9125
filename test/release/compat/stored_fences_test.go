//go:build compat

package compat

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	sqlfence "github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/etcdfence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/mongodb/mongofence"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// fenceToken and the one below it are the same number as a float.
const fenceToken = 1<<53 + 1

type raiser func(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error

// storedFence has the writer's verb raise a resource's token. Today's raise must then refuse the
// token below, and accept the next.
func storedFence(name, verb, resource string, raise raiser) kind {
	return kind{
		name,
		func(t *testing.T, r *recording) string {
			return r.run(t, verb, fenceAddress(r.server), resource, fmt.Sprint(fenceToken))
		},
		func(t *testing.T, d *catalog.Deployment, result string) {
			stored := lock.Token(number(t, result))
			for _, highest := range []lock.Token{stored, stored + 1} {
				err := raise(bounded(t), t, d, resource, highest-1)
				stale, ok := errors.AsType[*sqlfence.StaleError](err)
				if !ok || stale.Highest != highest && stale.Highest != 0 { // 0: the storage does not tell
					t.Fatalf("the token %d returned %v, want it stale below %d", highest-1, err, highest)
				}
				must(t, raise(bounded(t), t, d, resource, highest+1))
			}
		},
	}
}

// fenceAddress is the address for the storage's own client.
func fenceAddress(d *catalog.Deployment) string {
	switch admin := d.Admin.(type) {
	case *catalog.MySQL:
		return admin.Primary.DSN()
	case *catalog.SQLite:
		return admin.Path
	case *catalog.Redis, *catalog.Etcd:
		return d.Addrs()[0]
	}
	return d.URL
}

func sqlFence(driver string, dialect sqlfence.SQL) kind {
	return storedFence("fence", driver, lockName, func(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
		return dialect.Raise(ctx, catalog.ExecSQL(t, driver, fenceAddress(d)), resource, token)
	})
}

var (
	postgresFence = sqlFence("pgx", sqlfence.Postgres)
	mysqlFence    = sqlFence("mysql", sqlfence.MySQL)
	sqliteFence   = sqlFence("sqlite", sqlfence.SQLite)
	pgxFence      = storedFence("pgxfence", "pgxfence", "sku:43", raiseWithPgx)
	etcdFence     = storedFence("fence", "etcdfence", lockName, raiseOnEtcd)
	mongoFence    = storedFence("fence", "mongofence", lockName, raiseOnMongoDB)

	// Format 1 has the token in the key that is named like the resource. Today's code reads it in three cases.
	redisFenceBySuffix = storedFence("fence-suffix", "redisfence", "{sku:42}:fence", raiseOnRedis)
	redisFenceBySet    = storedFence("fence-set", "redisfence", "sku:43", setOnRedis)
	redisFenceByAdopt  = storedFence("fence-adopt", "redisfence", "sku:44", adoptAndRaise)

	redisFenceByRaise = storedFence("fence", "redisfence", lockName, raiseOnRedis)
	redisFenceAdopted = storedFence("fence-adopted", "adopt", lockName, raiseOnRedis)
)

func raiseWithPgx(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	conn, err := pgx.Connect(ctx, d.URL)
	must(t, err)
	defer conn.Close(ctx)
	return pgxfence.Raise(ctx, conn, resource, token)
}

func raiseOnEtcd(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	return etcdfence.Raise(ctx, etcdClient(t, d), resource, token)
}

func raiseOnMongoDB(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	return mongofence.Raise(ctx, mongoDatabase(t, d), resource, token)
}

func redisClient(t *testing.T, d *catalog.Deployment) *goredis.Client {
	admin := d.Admin.(*catalog.Redis)
	return admin.Client(t, admin.Masters[0])
}

func raiseOnRedis(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	return redisfence.Raise(ctx, redisClient(t, d), resource, token)
}

func setOnRedis(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	return redisfence.Set(ctx, redisClient(t, d), resource, token, "{"+resource+"}:stock", "sold")
}

func adoptAndRaise(ctx context.Context, t *testing.T, d *catalog.Deployment, resource string, token lock.Token) error {
	must(t, redisfence.Adopt(ctx, redisClient(t, d), resource))
	return raiseOnRedis(ctx, t, d, resource, token)
}
