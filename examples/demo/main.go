//go:build unix

// Command demo sells a shelf of items several times, each time guarded in a
// different way, and shows which ways oversell.
//
//	go run ./demo
//	LOCK_URL=etcd://localhost:2379 DATABASE_URL=postgres://localhost/shop go run -tags servers ./demo
//
// The sellers are processes. Twice, one of them is stopped (SIGSTOP) between reading and
// writing the stock, until its lock has expired and another has it. A paused machine or a
// long garbage collection does the same to a service.
//
// Without LOCK_URL the locks are in a Redis inside this program, and so is the stock
// without DATABASE_URL. In Postgres the program drops and creates the tables
// interlock_stock and interlock_stock_tokens.
//
// It exits with 1 if a safe way lost an update, or an unsafe one did not.
package main

import (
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
	stock   = 30
	sellers = 3
	pauses  = 2 // in each way of selling
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("demo: ")
	if os.Getenv(sellerEnv) != "" {
		if err := sell(context.Background(), os.Stdin, os.Stdout); err != nil {
			log.Fatal("a seller: ", err)
		}
		return
	}
	// SIGPIPE too: otherwise a stopped seller would outlive this process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE)
	err := demo(ctx, os.Stdout, os.Getenv("LOCK_URL"), os.Getenv("DATABASE_URL"), ways)
	interrupted := ctx.Err() != nil
	stop()
	if interrupted {
		os.Exit(130)
	}
	if err != nil {
		log.Fatal(err)
	}
}

const intro = `%d sellers empty a shelf of %d, each way anew: read the stock, write it back less one.
Twice a seller is stopped in between, as a paused machine would be, until its lock
has run out after %v and another seller has it. Then it goes on, unaware.

%-44s stock   sold  oversold  lost updates  refused writes
`

// demo sells the shelf in each way, and prints a row for each.
func demo(ctx context.Context, out io.Writer, lockURL, stockURL string, ways []way) error {
	if lockURL+stockURL != "" && !slices.Contains(sql.Drivers(), "pgx") {
		return errors.New("for LOCK_URL and DATABASE_URL, build in the clients of all stores: go run -tags servers ./demo")
	}
	redis := miniredis.NewMiniRedis()
	redis.ClockTTL(true) // keys expire as time passes
	if err := redis.StartAddr("127.0.0.1:0"); err != nil {
		return err
	}
	defer redis.Close()
	if lockURL == "" {
		lockURL = "redis://" + redis.Addr() + "?fencing=counter"
	}
	if stockURL == "" {
		stockURL = "redis://" + redis.Addr()
	}
	g, err := promise(ctx, lockURL)
	if err != nil {
		return err
	}
	if g.Backend == "memory" || g.Ends == lock.EndsProcess {
		return fmt.Errorf("on %s no lock runs out while its holder is stopped: give LOCK_URL a server's", g.Backend)
	}
	s, err := openShelf(ctx, stockURL)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.create(ctx); err != nil {
		return err
	}
	team, err := hire(ctx, lockURL, stockURL)
	if err != nil {
		return err
	}
	defer team.dismiss()

	fmt.Fprintf(out, intro, sellers, stock, ttl(g), "")
	results := make(map[string]result)
	for _, w := range ways {
		if w.token && g.Fencing == lock.FencingNone {
			fmt.Fprintf(out, "%-44s (no tokens from %s)\n", w.title, g.Backend)
			continue
		}
		if terminal(out) {
			fmt.Fprintf(out, "%-44s selling …", w.title)
		}
		r, err := team.empty(ctx, s, w)
		if terminal(out) {
			fmt.Fprint(out, "\r\x1b[K")
		}
		if err != nil {
			return fmt.Errorf("%s: %w", w.title, err)
		}
		fmt.Fprintf(out, "%-44s %5d  %5d  %8d  %12d  %14d\n", w.title, stock, r.sold, max(0, r.sold-stock), r.lost(), r.refused)
		if w.safe != (r.lost() == 0) {
			return fmt.Errorf("%s: %d updates were lost, which is not what this program says of it", w.title, r.lost())
		}
		results[w.name] = r
	}
	fmt.Fprintf(out, "\nThis proves: a lock alone sold %d that were not there, for a stopped seller cannot know that its lock has run out;\n", results["lock"].lost())
	if g.Fencing == lock.FencingNone {
		fmt.Fprintf(out, "against that only fencing tokens help. There are none from %s here; a Redis gives them with fencing=counter in its URL.\n", g.Backend)
	} else {
		fmt.Fprintf(out, "with a fencing token the storage refused its late writes, %d of them, and every sale counts.\n", results["fence"].refused)
	}
	return nil
}

// promise returns what the store of the locks promises.
func promise(ctx context.Context, url string) (lock.Guarantees, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	l, err := lock.Open(ctx, url)
	if err != nil {
		return lock.Guarantees{}, err
	}
	return l.Guarantees(), l.Close()
}

// shortTTL is short, so that nobody waits long for a stopped seller's lock.
var shortTTL = time.Second

func ttl(g lock.Guarantees) time.Duration { return max(shortTTL, g.MinTTL) }

func terminal(out io.Writer) bool {
	f, ok := out.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
