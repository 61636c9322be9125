// Command inventory reserves stock in Postgres under a fenced lock. It reads the database
// from DATABASE_URL, and the lock stores from locks.yaml. See README.md.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"

	// The URL schemes. Keep only the stores that you use.
	_ "github.com/interlock-go/lock/all"
	_ "github.com/interlock-go/lock/kubernetes"
	_ "github.com/interlock-go/lock/mongodb"
	_ "github.com/interlock-go/lock/mysql"
	_ "github.com/interlock-go/lock/s3"
)

var errUsage = errors.New("usage: inventory migrate | restock SKU N | reserve SKU N [SKU N]... ORDER | report SKU | serve HOST:PORT")

// timeout limits the start-up, and each command or request.
const timeout = time.Minute

// maxConnections keeps a peak from using up the database's connections.
const maxConnections = 10

func main() {
	log.SetFlags(0)
	configFile := cmp.Or(os.Getenv("LOCKS_FILE"), "locks.yaml")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout, os.Getenv("DATABASE_URL"), configFile, os.Args[1:])
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer, databaseURL, configFile string, args []string) error {
	if !isCommand(args) {
		return errUsage
	}
	if databaseURL == "" {
		return errors.New("DATABASE_URL is not set")
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(maxConnections)
	db.SetMaxIdleConns(maxConnections)
	repo := Postgres{DB: db}
	if args[0] == "migrate" {
		return repo.Migrate(limited)
	}

	c, err := config.Load(configFile)
	if err != nil {
		return err
	}
	locks, err := c.Open(limited, lock.Logger(slog.Default()))
	if err != nil {
		return err
	}
	defer locks.Close()
	service, err := newService(repo, locks)
	if err != nil {
		return err
	}
	if args[0] == "serve" {
		return serve(ctx, out, service, args[1]) //nolint:gosec // isCommand has checked the length
	}
	return dispatch(limited, out, service, args)
}

func isCommand(args []string) bool {
	if len(args) == 0 {
		return false
	}
	if args[0] == "reserve" {
		return len(args) >= 4 && len(args)%2 == 0
	}
	return len(args) == map[string]int{"migrate": 1, "report": 2, "restock": 3, "serve": 2}[args[0]]
}

func dispatch(ctx context.Context, out io.Writer, service *Service, args []string) error {
	command, sku := args[0], args[1]
	if command == "report" {
		totals, err := service.Report(ctx, sku)
		if err == nil {
			fmt.Fprintf(out, "%s: %d available, %d reserved\n", sku, totals.Available, totals.Reserved)
		}
		return err
	}
	cart := Cart{}
	for i := 1; i+1 < len(args); i += 2 {
		if err := cart.add(args[i], args[i+1]); err != nil {
			return err
		}
	}
	if command == "restock" {
		return service.Restock(ctx, sku, cart[sku])
	}
	return service.Reserve(ctx, args[len(args)-1], cart)
}

// newService fails unless locks has "stock" for correctness and "reports" for efficiency.
func newService(repo Repository, locks *config.Set) (*Service, error) {
	stock, stockErr := locks.Fenced("stock")
	reports, reportsErr := locks.Locker("reports")
	return &Service{repo: repo, stock: stock, reports: reports, paymentURL: os.Getenv("PAYMENT_URL")}, errors.Join(stockErr, reportsErr)
}
