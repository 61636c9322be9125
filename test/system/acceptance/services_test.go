//go:build unix

package acceptance

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/leader"
)

// serviceEnv makes the test binary one of services.
const serviceEnv = "ACCEPTANCE_SERVICE"

// services are programs as users write them. Each instance is a process.
var services = map[string]func(instance, context.Context) error{
	"migrate": instance.migrate,
	"cron":    instance.cron,
	"shop":    instance.shop,
	"sell":    instance.sell,
	"lead":    instance.lead,
	"pool":    instance.pool,
	"loop":    instance.loop,
	"crash":   instance.crash,
}

type instance struct {
	journal
	name   string
	locker lock.Locker
}

func serve(service string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	locker, err := lock.Open(ctx, os.Getenv("LOCK_URL"))
	if err != nil {
		return err
	}
	fmt.Println("ready")
	err = services[service](instance{journal(os.Getenv("JOURNAL")), os.Args[1], locker}, ctx)
	return errors.Join(err, locker.Close())
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// passGate waits for the test's openGate.
func passGate(ctx context.Context) error {
	for {
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
		if _, err := os.Stat("gate"); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
}

// migrate applies the migration unless another replica has.
func (i instance) migrate(ctx context.Context) error {
	return lock.Do(ctx, i.locker, "migration", func(ctx context.Context, h *lock.Handle) error {
		if end := h.Deadline(); !end.IsZero() && time.Until(end) < defaultTTL/2 {
			return fmt.Errorf("a new lock has only %v left", time.Until(end))
		}
		return i.record(i.name, h, func() error {
			if _, err := os.Stat("schema"); !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			if err := passGate(ctx); err != nil {
				return err
			}
			return os.WriteFile("schema", []byte(i.name), 0o600)
		})
	})
}

func (i instance) cron(ctx context.Context) error {
	err := lock.TryDo(ctx, i.locker, "cron:library", func(_ context.Context, h *lock.Handle) error {
		return i.record(i.name, h, func() error { return nil })
	}, lock.MinHold(cronMinHold))
	if errors.Is(err, lock.ErrHeld) {
		return nil
	}
	return err
}

func (i instance) lead(ctx context.Context) error {
	return leader.Run(ctx, i.locker, "leader:library", func(ctx context.Context, _ leader.Term) error {
		h, _ := lock.FromContext(ctx)
		return i.record(i.name, h, func() error {
			<-ctx.Done()
			time.Sleep(time.Second) // drain
			return nil
		})
	})
}

func (i instance) pool(ctx context.Context) error {
	for n := range poolJobs {
		err := lock.Do(ctx, i.locker, "pool", func(ctx context.Context, h *lock.Handle) error {
			return i.record(fmt.Sprint(i.name, "/", n), h, func() error { return passGate(ctx) })
		}, lock.Slots(poolSlots))
		if err != nil {
			return err
		}
	}
	return nil
}

var errSoldOut = errors.New("sold out")

// shop sells until the shelf is empty: with fencing if the store has tokens.
func (i instance) shop(ctx context.Context) error {
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	sell := i.sellFenced
	if i.locker.Guarantees().Fencing == lock.FencingNone {
		sell = i.sellPlain
	}
	for err = fence.Postgres.Migrate(ctx, db); err == nil; {
		err = sell(ctx, db)
	}
	switch {
	case errors.Is(err, fence.ErrStale):
		fmt.Println("refused as stale")
	case !errors.Is(err, errSoldOut):
		return err
	}
	return nil
}

// sell makes fenced sales in the database that also has the locks. It keeps no idle connection.
func (i instance) sell(ctx context.Context) error {
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxIdleConns(0)
	return errors.Join(i.sellFenced(ctx, db), i.sellFenced(ctx, db))
}

const (
	sku     = "sku:42"
	saleSQL = "UPDATE shelf SET stock = $1, sold = sold + 1"
)

func (i instance) sellFenced(ctx context.Context, db *sql.DB) error {
	shelf, err := lock.Fenced(i.locker, lock.FencingVolatile)
	if err != nil {
		return err
	}
	// The sale ignores the lock's context, so that only the fence can stop a late write.
	return shelf.Do(ctx, sku, func(_ context.Context, h *lock.FencedHandle) error {
		if err := fence.Postgres.Raise(ctx, db, sku, h.Token()); err != nil {
			return err
		}
		stock, err := i.readStock(ctx, db)
		if err != nil {
			return err
		}
		return fence.Postgres.Write(ctx, db, sku, h.Token(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, saleSQL, stock-1)
			return err
		})
	})
}

func (i instance) sellPlain(ctx context.Context, db *sql.DB) error {
	return lock.Do(ctx, i.locker, sku, func(ctx context.Context, _ *lock.Handle) error {
		stock, err := i.readStock(ctx, db)
		if err == nil {
			_, err = db.ExecContext(ctx, saleSQL, stock-1)
		}
		return err
	})
}

func (instance) readStock(ctx context.Context, db *sql.DB) (stock int, err error) {
	if err := db.QueryRowContext(ctx, "SELECT stock FROM shelf").Scan(&stock); err != nil {
		return 0, err
	}
	if stock == 0 {
		return 0, errSoldOut
	}
	fmt.Println("in stock:", stock)
	return stock, passGate(ctx)
}
