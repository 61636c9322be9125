package benchmarks

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	fencedWriters  = 16
	fencedResource = "leader"
	pgIncrement    = "UPDATE counters SET n = n + 1 WHERE id = $1"
)

// increment is a transaction that updates one writer's row, works for a time, and commits.
type increment func(ctx context.Context, token lock.Token, writer int, work time.Duration) error

// fencedPool runs that transaction in three ways, with a connection for each writer.
type fencedPool struct{ unfenced, shared, exclusive increment }

// BenchmarkFencedWriters measures 16 goroutines of one leader, and a successor's Raise beside them.
func BenchmarkFencedWriters(b *testing.B) {
	b.Run("Postgres", func(b *testing.B) {
		url := behindProxies(b, pgServer(b), chosenRTT)
		measureWriters(b, fence.Postgres, openWritersDB(b, "pgx", url), sqlWriters(fence.Postgres, openWritersDB(b, "pgx", url), pgIncrement))
	})
	b.Run("pgx", func(b *testing.B) {
		url := behindProxies(b, pgServer(b), chosenRTT)
		measureWriters(b, fence.Postgres, openWritersDB(b, "pgx", url), pgxWriters(b, url))
	})
	for _, name := range []string{"MySQL", "MariaDB"} {
		b.Run(name, func(b *testing.B) {
			m := testserver.NeedMariaDBWith(b, testserver.MariaDBOptions{Stock: true, MySQL: name == "MySQL"})
			dsn := "root@tcp(" + behindProxies(b, m.Addrs()[0], chosenRTT) + ")/test"
			pool := sqlWriters(fence.MySQL, openWritersDB(b, "mysql", dsn), "UPDATE counters SET n = n + 1 WHERE id = ?")
			measureWriters(b, fence.MySQL, openWritersDB(b, "mysql", dsn), pool)
		})
	}
}

func openWritersDB(b *testing.B, driver, dsn string) *sql.DB {
	db, err := sql.Open(driver, dsn)
	expect.OK(b, err)
	b.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(fencedWriters)
	db.SetMaxIdleConns(fencedWriters)
	return db
}

func sqlWriters(d fence.SQL, db *sql.DB, update string) fencedPool {
	through := func(write func(context.Context, *sql.DB, string, lock.Token, func(*sql.Tx) error) error) increment {
		return func(ctx context.Context, token lock.Token, writer int, work time.Duration) error {
			return write(ctx, db, fencedResource, token, func(tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, update, writer)
				time.Sleep(work)
				return err
			})
		}
	}
	return fencedPool{through(writeUnfenced), through(d.WriteShared), through(d.Write)}
}

func writeUnfenced(ctx context.Context, db *sql.DB, _ string, _ lock.Token, write func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := write(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func pgxWriters(b *testing.B, url string) fencedPool {
	config, err := pgxpool.ParseConfig(url)
	expect.OK(b, err)
	config.MaxConns = fencedWriters
	pool, err := pgxpool.NewWithConfig(b.Context(), config)
	expect.OK(b, err)
	b.Cleanup(pool.Close)
	through := func(write func(context.Context, pgxfence.Beginner, string, lock.Token, func(pgx.Tx) error) error) increment {
		return func(ctx context.Context, token lock.Token, writer int, work time.Duration) error {
			return write(ctx, pool, fencedResource, token, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, pgIncrement, writer)
				time.Sleep(work)
				return err
			})
		}
	}
	unfenced := func(ctx context.Context, db pgxfence.Beginner, _ string, _ lock.Token, write func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, db, write)
	}
	return fencedPool{through(unfenced), through(pgxfence.WriteShared), through(pgxfence.Write)}
}

// rate returns the commits per second of writers that go on for the given time, or until they fail.
func (write increment) rate(ctx context.Context, token lock.Token, work, lasts time.Duration) (float64, []error) {
	commits, errs, start := make([]int, fencedWriters), make([]error, fencedWriters), time.Now()
	var wg sync.WaitGroup
	for writer := range fencedWriters {
		wg.Go(func() {
			for time.Since(start) < lasts {
				if err := write(ctx, token, writer, work); err != nil {
					errs[writer] = err
					return
				}
				commits[writer]++
			}
		})
	}
	wg.Wait()
	total := 0
	for _, n := range commits {
		total += n
	}
	return float64(total) / time.Since(start).Seconds(), errs
}

func measureWriters(b *testing.B, d fence.SQL, successor *sql.DB, pool fencedPool) {
	expect.OK(b, d.Migrate(b.Context(), successor))
	_, err := successor.ExecContext(b.Context(), "CREATE TABLE counters (id INT PRIMARY KEY, n BIGINT NOT NULL)")
	expect.OK(b, err)
	for writer := range fencedWriters {
		_, err := successor.ExecContext(b.Context(), fmt.Sprintf("INSERT INTO counters VALUES (%d, 0)", writer))
		expect.OK(b, err)
	}
	token, turn := lock.Token(1), sized(500*time.Millisecond, 50*time.Millisecond)
	for _, work := range []time.Duration{10 * time.Millisecond, 0} {
		b.Run(fmt.Sprint("work=", work), func(b *testing.B) {
			rate := func(write increment) float64 {
				perSecond, errs := write.rate(expect.Context(b), token, work, turn)
				expect.OK(b, errors.Join(errs...))
				return perSecond
			}
			rate(pool.shared) // connects, and prepares the statements
			rounds := make(map[string][]float64)
			for b.Loop() {
				unfenced, shared, exclusive := rate(pool.unfenced), rate(pool.shared), rate(pool.exclusive)
				takeover := timeTakeover(b, d, successor, pool.shared, token, work)
				token++
				for unit, value := range map[string]float64{
					"unfenced/s": unfenced, "WriteShared/s": shared, "Write/s": exclusive,
					"%-of-unfenced": 100 * shared / unfenced, "takeover-ms": 1000 * takeover.Seconds(),
				} {
					rounds[unit] = append(rounds[unit], value)
				}
			}
			b.ReportMetric(0, "ns/op")
			for unit, values := range rounds {
				b.ReportMetric(median(values), unit)
			}
		})
	}
}

// timeTakeover raises the next token beside writers that stop only when they are refused.
func timeTakeover(b *testing.B, d fence.SQL, successor *sql.DB, write increment, token lock.Token, work time.Duration) time.Duration {
	ctx, stopped := expect.Context(b), make(chan []error, 1)
	go func() {
		_, errs := write.rate(ctx, token, work, time.Minute)
		stopped <- errs
	}()
	time.Sleep(100*time.Millisecond + 10*chosenRTT)
	start := time.Now()
	expect.OK(b, d.Raise(ctx, successor, fencedResource, token+1))
	took := time.Since(start)
	for _, err := range <-stopped {
		if !errors.Is(err, fence.ErrStale) {
			b.Fatalf("a writer of the earlier leader got %v, want ErrStale", err)
		}
	}
	return took
}
