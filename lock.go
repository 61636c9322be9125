// Package lock provides distributed locks, read-write locks and semaphores. It keeps them in
// a store that you already run: Redis, Postgres, MySQL, SQLite, etcd, ZooKeeper,
// Kubernetes, files or memory.
//
// A lock alone does not stop a late writer. The scheduler, the garbage collector or a
// virtual machine can pause a holder between its last check of the lock and its write,
// and another may have the lock when it resumes. Where that would corrupt data, have
// the storage compare fencing tokens: see [Fenced].
//
// A store that loses its data loses its locks. [Guarantees] lists the faults that a
// store survives, and the documentation of its package says what breaks it.
//
// # What a user writes
//
// [Open] returns a [Locker] for the store that a URL names. Import the package of the
// URL's scheme, or lock/all for all schemes.
//
//	locker, err := lock.Open(ctx, os.Getenv("LOCK_URL")) // file://, memory://, redis://host:6379
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//
// [Do] waits for a lock, runs a function under it and releases it. The function's
// ctx ends with the caller's ctx, or with the lock:
//
//	err = lock.Do(ctx, locker, "report:2026-11", func(ctx context.Context, h *lock.Handle) error {
//		return buildReport(ctx)
//	})
//
// [Locker].Acquire and [Handle.Release] are the long form.
//
// Readers may share a lock, n holders may have it together, and several locks can be
// taken at once: see [Shared], [Slots] and [All].
//
// A lock can outlive its process, as for the steps of a pipeline: see [Handle.Detach].
//
// Where a second holder would corrupt data, use [Fenced]. It refuses a store that
// cannot give fencing tokens, and each of its locks has one for the storage to check:
//
//	stock, err := lock.Fenced(locker, lock.FencingDurable)
//	if err != nil {
//		return err
//	}
//	err = stock.Do(ctx, "sku:42", func(ctx context.Context, h *lock.FencedHandle) error {
//		return repo.Reserve(ctx, "sku:42", 3, h.Token()) // refuses a token below one that it has seen
//	})
//
// # The rules in brief
//
// docs/design.md has them in full. They hold on every store, until one of the faults
// happens that the documentation of its package names.
//
//   - A holder trusts its lock for one TTL, less a margin, from the moment at which
//     it sent the last request that the store confirmed. Context then ends, even if
//     the store is silent, and before another can have the lock.
//   - A held lock is renewed every third of its TTL, until Release.
//   - A failed Acquire and a Release leave nothing at the store. If the store does
//     not confirm that, the Locker goes on trying in the background.
//   - Every call returns within 100 ms of the end of its ctx.
//   - Every acquisition is a holder of its own: two goroutines exclude each
//     other as two hosts do, and no lock is reentrant.
//   - A name is any string of 1 to 512 bytes. A TTL is whole milliseconds; one
//     that the store cannot honour is refused, never rounded.
//   - No error and no log shows a password.
//
// # Packages
//
//   - redis, redlock, etcd, zookeeper, postgres, file, memory: the stores. Each has
//     a function New, and registers its URLs. Package all imports all of them; mysql
//     and kubernetes are modules of their own.
//   - sqltable: locks in a table of your sql.DB, behind any pooler.
//   - fence: storage that refuses a stale token.
//   - config: opens the Lockers of a service's configuration, each with its purpose.
//   - once: runs a scheduled job once per period.
//   - leader: keeps a job running on one of several processes.
//   - migrate: moves a live service from one store to another.
//   - cmd/interlock: the command; interlock run holds a lock while another
//     command runs, interlock status says who has one.
//   - locktest: for tests of code that takes locks. lockotel, a module of its own:
//     traces and metrics.
//   - storetest, a module of its own: runs a test on real stores. evaluate compares them.
//   - driver: how to write another store. conformance has the checks that every
//     store must pass; one line in a test runs them.
package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"strconv"
	"sync"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
	"github.com/interlock-go/lock/internal/engine/scheduler"
	"github.com/interlock-go/lock/internal/engine/waitqueue"
)

// Locker takes locks on one store. Its methods may be called from many
// goroutines at once.
//
// Do not implement a Locker of your own. In a test, use package memory, or call New
// with a fake [driver.Store]. A wrapper returns the handles of the Locker that it
// wraps, and has a method Unwrap() Locker.
type Locker interface {
	// Acquire waits until it holds the lock, ctx ends or the Locker is closed. It
	// keeps trying while the store is unavailable, but returns at once an error that
	// will not pass by itself.
	//
	// ctx governs only the wait: the lock does not end with it. If ctx ends first, the
	// error wraps ctx's and either ErrHeld, if another has the lock, or ErrUnavailable,
	// if the store did not answer.
	Acquire(ctx context.Context, name string, opts ...Option) (*Handle, error)

	// TryAcquire makes one attempt, and returns ErrHeld if another holder has
	// the lock, or ErrUnavailable if the store did not answer.
	TryAcquire(ctx context.Context, name string, opts ...Option) (*Handle, error)

	// Guarantees returns what this Locker promises.
	Guarantees() Guarantees

	// Close ends every Context with cause ErrClosed, then releases all locks. A lock
	// under a function of Do is released when that has returned. After 5 s Close
	// returns and leaves the rest to their TTL, but it may wait longer for MinHold.
	// It closes the client only if Open made it. Afterwards Acquire, TryAcquire and
	// Close return ErrClosed.
	Close() error
}

// Do runs fn while it holds the lock, and releases it when fn has returned,
// panicked or called [runtime.Goexit]. It waits for the lock as Acquire does.
//
// fn's ctx has the values of ctx, and ends with ctx or with the lock; [context.Cause]
// tells which. Do returns fn's error. If the lock was lost, and fn returned nil or that
// its ctx was canceled, the error is ErrLost. A release that the store did not confirm
// is no error of Do: the Locker goes on trying in the background, and tells Observers.
func Do(ctx context.Context, l Locker, name string, fn func(ctx context.Context, h *Handle) error, opts ...Option) error {
	return do(ctx, l, Locker.Acquire, name, fn, opts)
}

// TryDo is Do with one attempt: ErrHeld at once if another holds the lock.
func TryDo(ctx context.Context, l Locker, name string, fn func(ctx context.Context, h *Handle) error, opts ...Option) error {
	return do(ctx, l, Locker.TryAcquire, name, fn, opts)
}

// taker is Locker.Acquire or Locker.TryAcquire.
type taker = func(l Locker, ctx context.Context, name string, opts ...Option) (*Handle, error)

func do(ctx context.Context, l Locker, take taker, name string, fn func(context.Context, *Handle) error, opts []Option) (err error) {
	switch {
	case isNil(l):
		return fmt.Errorf("do %.64q: %w: nil Locker", name, ErrInvalid)
	case fn == nil:
		return fmt.Errorf("do %.64q: %w: nil function", name, ErrInvalid)
	}
	h, err := take(l, ctx, name, opts...)
	switch {
	case err != nil:
		return err
	case h == nil || h.l == nil:
		return fmt.Errorf("%w: the Locker returned no Handle", ErrInvalid)
	}
	h.mu.Lock()
	h.running++
	h.mu.Unlock()
	joined, cancel := h.Join(ctx)
	returned := false
	defer func() {
		cancel()
		h.mu.Lock()
		h.running--
		h.mu.Unlock()
		_ = h.Release(ctx) // what is not confirmed goes on in the background
		lost := h.Err()
		switch {
		case !returned || !errors.Is(lost, ErrLost):
		case err == nil:
			err = h.l.wrap("do", h.name, lost)
		case errors.Is(err, context.Canceled) && ctx.Err() == nil && !errors.Is(err, ErrLost):
			err = h.l.wrap("do", h.name, fmt.Errorf("%w: %w", lost, err))
		}
	}()
	if err := h.Err(); err != nil {
		returned = true
		return h.l.wrap("do", h.name, err)
	}
	err = fn(joined, h)
	returned = true
	return err
}

// locker is the Locker that New returns. Each file has a claim for a part of its life:
// acquire.go until the store grants it, handle.go and renew.go while it is held, and
// cleanup.go until nothing of it is at the store.
type locker struct {
	store   driver.Store
	waiter  driver.Waiter // nil if the store cannot tell a waiter that its turn has come
	traits  driver.Traits
	clocked bool // the store ends a lock if it is not renewed in time
	setup   setup

	// Each is nil unless the Guarantees promise it.
	recorder driver.Recorder
	detacher driver.Detacher
	watcher  driver.Watcher

	queues    waitqueue.Queues
	tries     waitqueue.Tries
	batcher   *batcher.Batcher              // for Take and Free
	renews    *batcher.Batcher              // for Renew, which must not wait behind the others
	scheduler *scheduler.Scheduler[*Handle] // has every claim that may have something at the store
	events    events

	open context.Context // ends when Close begins
	shut context.CancelFunc
	life context.Context // of all calls to the store; ends when the store is closed
	end  context.CancelFunc
}

// New returns a Locker on s, and sends nothing. Closing the Locker closes s.
//
// It returns ErrInvalid for a nil store and for options out of the bounds of its
// Guarantees, and ErrUnsupported or ErrNoToken for options that it cannot honour.
func New(s driver.Store, opts ...SetupOption) (Locker, error) {
	if isNil(s) {
		return nil, fmt.Errorf("new locker: %w: nil Store", ErrInvalid)
	}
	l := &locker{store: s, traits: s.Traits()}
	l.waiter, _ = s.(driver.Waiter)
	l.clocked = l.traits.Ends == EndsClock
	l.findOptional()
	l.setup.ttl = min(max(DefaultTTL, l.traits.MinTTL), l.traits.MaxTTL)
	l.setup.owner = hostOwner()
	l.setup.log = slog.New(slog.DiscardHandler)
	err := l.setup.apply(opts)
	if err == nil {
		err = l.setup.check(&l.traits)
	}
	if err == nil && l.setup.tokenBase > 0 && l.traits.Fencing == FencingNone {
		err = tooWeak(l.traits.Guarantees, FencingVolatile)
	}
	if err != nil {
		return nil, fmt.Errorf("new locker on %s: %w", l.traits.Backend, err)
	}
	l.open, l.shut = context.WithCancel(context.Background())
	l.life, l.end = context.WithCancel(context.Background())
	l.batcher = batcher.New(l.life, s, l.traits, batcher.Limit{Calls: cmp.Or(l.traits.Calls, 64), WithSlow: 64}, l.abandonOrphan)
	l.renews = batcher.New(l.life, s, l.traits, batcher.Limit{Calls: 256, WithSlow: 4096}, l.abandonOrphan)
	l.scheduler = scheduler.New(l.due)
	l.events.log = l.setup.log
	if w, ok := s.(driver.Warner); ok {
		for _, warning := range w.Warnings() {
			l.tell(slog.LevelWarn, warning)
		}
	}
	return l, nil
}

var hostOwner = sync.OnceValue(func() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return host[:min(len(host), MaxOwnerLen-20)] + ":" + strconv.Itoa(os.Getpid())
})

func (l *locker) Guarantees() Guarantees { return l.traits.Guarantees }

// isNil also finds a nil pointer, map or function within an interface.
func isNil(v any) bool {
	if v == nil {
		return true
	}
	switch r := reflect.ValueOf(v); r.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Func, reflect.Chan, reflect.Slice, reflect.Interface:
		return r.IsNil()
	}
	return false
}

// Guarantees is what a Locker promises: how reliable its tokens are, which TTLs it
// accepts, and which faults of the store do no harm.
type Guarantees = driver.Guarantees

// Fencing says how reliable the tokens of a Locker are. A greater level promises more,
// so levels can be compared with <.
type Fencing = driver.Fencing

// Levels of Fencing.
const (
	FencingNone      = driver.FencingNone      // no tokens
	FencingVolatile  = driver.FencingVolatile  // a restart or a failover can set tokens back
	FencingDurable   = driver.FencingDurable   // only a failover to a replica that lagged, or a restored backup, sets tokens back
	FencingConsensus = driver.FencingConsensus // tokens are ordered by a replicated log
)

// Ends says what ends the lock of a holder that died.
type Ends = driver.Ends

// What ends a dead holder's lock.
const (
	EndsClock   = driver.EndsClock   // its TTL
	EndsSession = driver.EndsSession // the store, when it sees that the connection has ended
	EndsProcess = driver.EndsProcess // the operating system, when the process ends; a stopped process keeps its lock
)

// Faults is a set of faults of the store. Those in Guarantees.Survives neither let a
// second holder in nor take a lock away.
type Faults = driver.Faults

// Faults of the store, as bits of a set.
const (
	FaultRestart   = driver.FaultRestart   // the server, or all servers, crash and start again
	FaultServer    = driver.FaultServer    // one server of several is lost for good
	FaultPartition = driver.FaultPartition // the servers are cut off from each other
	FaultClock     = driver.FaultClock     // a server's wall clock jumps
)
