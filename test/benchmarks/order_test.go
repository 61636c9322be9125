package benchmarks

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis"
	"github.com/interlock-go/lock/test/stores/roundtrips"
)

// BenchmarkOrder measures one caller that locks an article or a cart on Redis, reads and updates the
// stock, commits and releases.
func BenchmarkOrder(b *testing.B) {
	for name, level := range map[string]string{"Postgres": "read%20committed", "PostgresRepeatableRead": "repeatable%20read"} {
		b.Run(name, func(b *testing.B) {
			measureOrders(b, fence.Postgres, "pgx", behindProxies(b, pgServer(b), chosenRTT)+"&default_transaction_isolation="+level)
		})
	}
	for _, name := range []string{"MySQL", "MariaDB"} {
		b.Run(name, func(b *testing.B) {
			m := testserver.NeedMariaDBWith(b, testserver.MariaDBOptions{Stock: true, MySQL: name == "MySQL"})
			measureOrders(b, fence.MySQL, "mysql", "root@tcp("+behindProxies(b, m.Addrs()[0], chosenRTT)+")/test")
		})
	}
}

const article = "a"

// inventory takes an order in several ways.
type inventory struct {
	locker  *lock.FencedLocker
	dialect fence.SQL
	db      *sql.DB
}

var questionMarks = strings.NewReplacer("$1", "?", "$2", "?", "$3", "?")

func (v inventory) bind(query string) string {
	if v.dialect == fence.MySQL {
		return questionMarks.Replace(query)
	}
	return query
}

func (v inventory) transact(ctx context.Context, write func(*sql.Tx) error) error {
	return writeUnfenced(ctx, v.db, article, 0, write)
}

func (v inventory) deduct(ctx context.Context, locking string) func(*sql.Tx) error {
	return func(tx *sql.Tx) error {
		var n int64
		if err := tx.QueryRowContext(ctx, v.bind("SELECT n FROM stock WHERE sku = $1 "+locking), article).Scan(&n); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, v.bind("UPDATE stock SET n = $1 WHERE sku = $2"), n-1, article)
		return err
	}
}

func (v inventory) withRowLock(ctx context.Context) error {
	return v.transact(ctx, v.deduct(ctx, "FOR UPDATE"))
}

func (v inventory) withWrite(ctx context.Context) error {
	return v.locker.Do(ctx, article, func(ctx context.Context, h *lock.FencedHandle) error {
		return v.dialect.Write(ctx, v.db, article, h.Token(), v.deduct(ctx, ""))
	})
}

func (v inventory) withColumn(ctx context.Context) error {
	return v.locker.Do(ctx, article, func(ctx context.Context, h *lock.FencedHandle) error {
		return v.transact(ctx, func(tx *sql.Tx) error {
			var n int64
			var last lock.Token
			if err := tx.QueryRowContext(ctx, v.bind("SELECT n, last_token FROM stock WHERE sku = $1 FOR UPDATE"), article).Scan(&n, &last); err != nil {
				return err
			}
			if last > h.Token() {
				return fence.ErrStale
			}
			_, err := tx.ExecContext(ctx, v.bind("UPDATE stock SET n = $1, last_token = $2 WHERE sku = $3"), n-1, h.Token(), article)
			return err
		})
	})
}

// stockCart adds size articles to the stock, and returns an order for all of them.
func (v inventory) stockCart(b *testing.B, size int) func(context.Context) error {
	skus, args, marks := make([]string, size), make([]any, size), make([]string, size)
	for i := range skus {
		skus[i] = fmt.Sprint(size, "-", i)
		args[i], marks[i] = skus[i], "?"
		if v.dialect == fence.Postgres {
			marks[i] = fmt.Sprint("$", i+1)
		}
		_, err := v.db.ExecContext(expect.Context(b), v.bind("INSERT INTO stock VALUES ($1, 1000000000, NULL)"), skus[i])
		expect.OK(b, err)
	}
	inCart := " WHERE sku IN (" + strings.Join(marks, ", ") + ")"
	return func(ctx context.Context) error {
		return v.locker.DoAll(ctx, skus, func(ctx context.Context, tokens map[string]lock.Token) error {
			return v.dialect.WriteAll(ctx, v.db, tokens, func(tx *sql.Tx) error {
				var least int64
				if err := tx.QueryRowContext(ctx, "SELECT min(n) FROM stock"+inCart, args...).Scan(&least); err != nil {
					return err
				}
				_, err := tx.ExecContext(ctx, "UPDATE stock SET n = n - 1"+inCart, args...)
				return err
			})
		})
	}
}

func openInventory(b *testing.B, trips, redisTrips *roundtrips.Counter, d fence.SQL, driver, dsn string) inventory {
	ctx, db := expect.Context(b), trips.OpenSQL(b, driver, dsn)
	expect.OK(b, d.Migrate(ctx, db))
	for _, statement := range []string{
		"CREATE TABLE stock (sku VARCHAR(40) PRIMARY KEY, n BIGINT NOT NULL, last_token BIGINT)",
		"INSERT INTO stock VALUES ('" + article + "', 1000000000, NULL)",
	} {
		_, err := db.ExecContext(ctx, statement)
		expect.OK(b, err)
	}
	client := goredis.NewClient(&goredis.Options{Addr: behindProxies(b, redisServer(b), chosenRTT), Dialer: redisTrips.Dial})
	b.Cleanup(func() { _ = client.Close() })
	locker, err := redis.New(ctx, client, redis.Options{Counter: true})
	expect.OK(b, err)
	b.Cleanup(func() { _ = locker.Close() })
	fenced, err := lock.Fenced(locker, lock.FencingVolatile)
	expect.OK(b, err)
	return inventory{fenced, d, db}
}

func measureOrders(b *testing.B, d fence.SQL, driver, dsn string) {
	var trips, redisTrips roundtrips.Counter
	v := openInventory(b, &trips, &redisTrips, d, driver, dsn)
	samples := make(map[string][]float64)
	orders := map[string]func(context.Context) error{"Write": v.withWrite, "column": v.withColumn, "for-update": v.withRowLock}
	for _, size := range []int{1, 3, 10, 50} {
		orders[fmt.Sprint("cart", size)] = v.stockCart(b, size)
	}
	for b.Loop() {
		for name, order := range orders {
			ctx, start := expect.Context(b), time.Now()
			trips.Store(0)
			redisTrips.Store(0)
			expect.OK(b, order(ctx))
			samples[name+"-ms"] = append(samples[name+"-ms"], 1000*time.Since(start).Seconds())
			if strings.HasPrefix(name, "cart") { // its requests to Redis overlap, so their number says little
				samples[name+"-sql-trips"] = append(samples[name+"-sql-trips"], float64(trips.Load()))
			} else {
				samples[name+"-trips"] = append(samples[name+"-trips"], float64(trips.Load()+redisTrips.Load()))
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for unit, values := range samples {
		b.ReportMetric(median(values), unit)
	}
}
