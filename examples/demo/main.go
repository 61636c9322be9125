//go:build unix

// Command demo shows why a lock that protects data needs a fencing token.
//
//	go run ./demo
//	LOCK_URL=etcd://localhost:2379 DATABASE_URL=postgres://localhost/shop go run -tags servers ./demo
//
// First it opens a config entry that is refused, and one that is accepted (config.go). Then three
// processes sell the same stock with different protections (sale.go). Twice, one of them is paused
// with SIGSTOP until its lock has expired. A paused virtual machine or a long garbage collection
// does the same to a service.
//
// Without LOCK_URL the locks are in a Redis inside this program, and so is the stock
// without DATABASE_URL. In Postgres the program drops and creates the tables
// interlock_stock and interlock_stock_tokens.
//
// It exits with 1 if a safe protection oversold, or an unsafe one did not.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/redis"
)

const (
	initialStock = 30
	sellers      = 3
	pauses       = 2 // with each protection
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("demo: ")
	if os.Getenv(sellerEnv) != "" {
		if err := runSeller(context.Background(), os.Stdin, os.Stdout); err != nil {
			log.Fatal("seller: ", err)
		}
		return
	}
	// SIGPIPE too: otherwise a paused seller would outlive this process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE)
	err := demo(ctx, os.Stdout, os.Getenv("LOCK_URL"), os.Getenv("DATABASE_URL"), protections)
	interrupted := ctx.Err() != nil
	stop()
	if interrupted {
		os.Exit(130)
	}
	if err != nil {
		log.Fatal(err)
	}
}

const (
	salesIntro = `
2. Three processes sell %d items. Twice, one is paused between reading and
   writing the stock, until its lock has expired and another process has it.

   protection                                    sold  oversold  refused writes
`
	conclusion = `
   A paused process cannot know that its lock has expired, so it writes anyway.
   Each holder gets a higher fencing token, and the storage refuses older ones.

Next, run "make compare" to see five real stores side by side, or read
examples/demo/sale.go for the code of each row, and docs/tutorial.md for your own.
`
)

func demo(ctx context.Context, out io.Writer, lockURL, stockURL string, protections []protection) error {
	usesServers := lockURL != "" || stockURL != ""
	if usesServers && !slices.Contains(sql.Drivers(), "pgx") {
		return errors.New("for LOCK_URL and DATABASE_URL, build in the clients of all stores: go run -tags servers ./demo")
	}
	redis := miniredis.NewMiniRedis()
	redis.ClockTTL(true) // keys expire as time passes
	if err := redis.StartAddr("127.0.0.1:0"); err != nil {
		return err
	}
	defer redis.Close()
	redisURL := "redis://" + redis.Addr()

	if err := showConfig(ctx, out, redisURL); err != nil {
		return err
	}
	lockURL = cmp.Or(lockURL, redisURL+"?fencing=counter")
	stockURL = cmp.Or(stockURL, redisURL)
	return showSales(ctx, out, lockURL, stockURL, protections)
}

// showSales sells the whole stock with each protection, and prints a row for each.
func showSales(ctx context.Context, out io.Writer, lockURL, stockURL string, protections []protection) error {
	store, err := guaranteesOf(ctx, lockURL)
	if err != nil {
		return err
	}
	if store.Backend == "memory" || store.Ends != lock.EndsClock {
		return fmt.Errorf("on this %s store a paused process keeps its lock: unset LOCK_URL, or set it to another store", store.Backend)
	}
	stock, err := openStorage(ctx, stockURL)
	if err != nil {
		return err
	}
	defer stock.Close()
	if err := stock.create(ctx); err != nil {
		return err
	}
	c, err := startSellers(ctx, lockURL, stockURL)
	if err != nil {
		return err
	}
	defer c.killSellers()

	fmt.Fprintf(out, salesIntro, initialStock)
	for _, p := range protections {
		fmt.Fprintf(out, "   %-44s", p.name)
		if p.token && store.Fencing == lock.FencingNone {
			fmt.Fprintln(out, "  LOCK_URL needs fencing=counter")
			continue
		}
		r, err := c.sellAll(ctx, stock, p)
		if err != nil {
			fmt.Fprintln(out)
			return fmt.Errorf("%s: %w", p.name, err)
		}
		fmt.Fprintf(out, "%6d%10d%16d\n", r.sold, r.oversold(), r.refused)
		if p.safe != (r.oversold() == 0) {
			return fmt.Errorf("%s: unexpected result: %d items were oversold", p.name, r.oversold())
		}
	}
	fmt.Fprint(out, conclusion)
	return nil
}

func guaranteesOf(ctx context.Context, url string) (lock.Guarantees, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	locker, err := lock.Open(ctx, url)
	if err != nil {
		return lock.Guarantees{}, err
	}
	return locker.Guarantees(), locker.Close()
}
