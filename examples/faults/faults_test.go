// Package faults compares lock stores under faults. Copy this file into your module, and run
// "go mod tidy" and "go test -v". It prints a table after about two minutes.
package faults

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/storetest"
)

const (
	ttl       = 15 * time.Second
	beyondTTL = ttl + 5*time.Second
)

type fault struct {
	name  string
	crash bool // a server crashes; otherwise the holder is cut off
	lasts time.Duration
}

var faults = []fault{
	{"short cut-off", false, 2 * time.Second},
	{"long cut-off", false, beyondTTL},
	{"short crash", true, 0},
	{"long crash", true, beyondTTL},
}

func TestOrderUnderFaults(t *testing.T) {
	db, err := sql.Open("pgx", storetest.Start(t, storetest.Postgres).ServerURL) // this one never crashes
	must(t, err)
	defer db.Close()
	must(t, fence.Postgres.Migrate(t.Context(), db))
	_, err = db.ExecContext(t.Context(), "CREATE TABLE stock (sku text PRIMARY KEY, n int)")
	must(t, err)

	const row = "%-14s %-10s %-10s %-13s %s\n"
	kinds := storetest.All()
	rows := make([]string, len(faults)*len(kinds))
	var stores sync.WaitGroup // they mostly wait, so all run at once
	for k, kind := range kinds {
		stores.Go(func() {
			t.Run(string(kind), func(t *testing.T) {
				s := storetest.StartStock(t, kind)
				for i, f := range faults {
					t.Run(f.name, func(t *testing.T) {
						o := order(t, db, s, f)
						rows[i*len(kinds)+k] = fmt.Sprintf(row, f.name, kind, o.kept, o.toldInTime, o.lateWrite)
					})
				}
			})
		})
	}
	stores.Wait()
	t.Logf("\n"+row+"%s", "FAULT", "STORE", "LOCK KEPT", "TOLD IN TIME", "LATE WRITE", strings.Join(rows, ""))
	t.Logf("In time is before the next holder got the lock. The TTL is %v, and a long fault lasts %v.", ttl, beyondTTL)
	t.Log("A crash takes one of Redlock's three servers, but the only server of every other store.")
}

type outcome struct{ kept, toldInTime, lateWrite string }

// order injects a fault between a buyer's read and its write, while a second buyer waits for the lock.
func order(t *testing.T, db *sql.DB, s *storetest.Store, f fault) outcome {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	sku := t.Name() // new for each store, because each counts its own tokens
	_, err := db.ExecContext(ctx, "INSERT INTO stock VALUES ($1, 10)", sku)
	must(t, err)
	stock := func() (n int) {
		must(t, db.QueryRowContext(ctx, "SELECT n FROM stock WHERE sku = $1", sku).Scan(&n))
		return n
	}
	// write ignores h.Context(), like a process that was paused just after it had checked its lock.
	write := func(h *lock.FencedHandle, n int) error {
		return fence.Postgres.Write(ctx, db, sku, h.Token(), func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET n = $1 WHERE sku = $2", n, sku)
			return err
		})
	}
	read := func(h *lock.FencedHandle) int {
		must(t, fence.Postgres.Raise(ctx, db, sku, h.Token()))
		return stock()
	}

	linked, cutOff := s.Link(t)
	first, err := instance(t, linked).Acquire(ctx, sku)
	must(t, err)
	seen := read(first)
	next := waitBehind(ctx, first, instance(t, s))

	inject := cutOff
	if f.crash {
		inject = func() func() { return s.Crash(t) }
	}
	heal := inject()
	time.Sleep(f.lasts)
	heal()
	select { // a lock that is not renewed any more has expired by then
	case <-first.Context().Done():
	case <-time.After(beyondTTL):
	}

	o := outcome{kept: "yes", toldInTime: "-", lateWrite: "accepted"}
	sold := 2
	kept := first.Confirm(ctx) == nil
	if kept {
		must(t, write(first, seen-1))
		must(t, first.Release(ctx))
	}
	second := <-next
	must(t, second.err)
	must(t, write(second.handle, read(second.handle)-1))
	if !kept {
		o.kept, o.toldInTime = "no", second.firstWasTold
		if err := write(first, seen-1); errors.Is(err, fence.ErrStale) {
			o.lateWrite = "refused"
			sold--
		} else {
			must(t, err)
		}
	}
	if left := stock(); left != 10-sold {
		t.Errorf("%d of 10 are sold, but %d are left", sold, left)
	}
	return o
}

type grant struct {
	handle       *lock.FencedHandle
	firstWasTold string
	err          error
}

// waitBehind acquires the lock of first in the background.
func waitBehind(ctx context.Context, first *lock.FencedHandle, l *lock.FencedLocker) <-chan grant {
	next := make(chan grant, 1)
	go func() {
		h, err := l.Acquire(ctx, first.Name())
		told := "no"
		if first.Context().Err() != nil {
			told = "yes"
		}
		next <- grant{h, told, err}
	}()
	return next
}

// instance stands for one process of a service.
func instance(t *testing.T, s *storetest.Store) *lock.FencedLocker {
	t.Helper()
	l, err := lock.Fenced(s.Locker(t, lock.TTL(ttl)), lock.FencingVolatile)
	must(t, err)
	return l
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
