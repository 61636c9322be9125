package inspect

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	timeout = time.Minute
	// age is how long a holder waits, and how long it then holds. It is twice the tolerance.
	age = 3 * time.Second
	// tolerance allows for clocks that count whole seconds.
	tolerance = age / 2
)

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	m.Run()
}

func TestHeldFor(t *testing.T)       { testStores(t, false) }
func TestHeldFor_Extra(t *testing.T) { testStores(t, true) }

func testStores(t *testing.T, extra bool) {
	var stores sync.WaitGroup // they mostly sleep
	defer stores.Wait()
	for scheme, setup := range catalog.Stores() {
		if setup.Extra != extra {
			continue
		}
		stores.Go(func() {
			t.Run(scheme, func(t *testing.T) {
				d := setup.Deploy(t, catalog.Options{Tuned: true, NoLogin: true})
				if scheme == "redlock" {
					d.URL = catalog.WithQuery(d.URL, "quarantine=off&node_timeout=1s")
				}
				testStore(t, store{scheme, setup, d.URL})
			})
		})
	}
}

type store struct {
	scheme string
	setup  catalog.Setup
	url    string
}

func (s store) open(t *testing.T) lock.Locker {
	l, err := s.setup.Open(t.Context(), s.url)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func testStore(t *testing.T, s store) {
	first, second, observer := s.open(t), s.open(t), s.open(t)
	g := first.Guarantees()
	kinds := map[string]lock.Option{"exclusive": lock.Owner("second")}
	if g.Shared {
		kinds["reader"] = lock.Shared()
		kinds["slot"] = lock.Slots(2) // only where there are readers does a slot wait for a writer
	}
	if g.Detach {
		kinds["ticket"] = lock.Detachable()
	}
	var running sync.WaitGroup
	defer running.Wait()
	for name, kind := range kinds {
		running.Go(func() {
			t.Run(name, func(t *testing.T) { s.testKind(t, name, kind, first, second, observer) })
		})
	}
}

// testKind has second wait for first, and then hold the lock beyond a renewal.
func (s store) testKind(t *testing.T, name string, kind lock.Option, first, second, observer lock.Locker) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	ttl := lock.TTL(max(2*age, first.Guarantees().MinTTL))
	asked := time.Now()
	h, err := first.Acquire(ctx, name)
	must(t, err)
	grant := span{asked, time.Now()}
	next := make(chan *lock.Handle, 1)
	go func() {
		h, err := second.Acquire(ctx, name, kind, ttl)
		if err != nil {
			t.Error(err)
		}
		next <- h
	}()
	time.Sleep(age)
	s.checkHolder(ctx, t, observer, name, grant)
	if name == "exclusive" {
		s.checkRefusal(ctx, t, observer, name, grant)
		s.checkList(ctx, t, observer, name, grant)
	}

	asked = time.Now()
	must(t, h.Release(ctx))
	if h = <-next; h == nil {
		return
	}
	grant = span{asked, time.Now()}
	time.Sleep(age)
	if name == "ticket" {
		_, err := h.Detach(ctx, 2*age)
		must(t, err)
	}
	s.checkHolder(ctx, t, observer, name, grant)
}

// span contains the moment of a grant.
type span struct{ from, to time.Time }

// check calls read until it returns a time, which must fit the grant.
func (s span) check(ctx context.Context, t *testing.T, what string, read func() time.Duration) {
	t.Helper()
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		least := time.Since(s.to) - tolerance
		got := read()
		if got == 0 {
			continue
		}
		if most := time.Since(s.from) + tolerance; got < least || got > most {
			t.Errorf("%s has HeldFor %v, want %v to %v", what, got, least, most)
		}
		return
	}
	t.Fatalf("%s has had no HeldFor for %v", what, timeout)
}

func (s store) checkHolder(ctx context.Context, t *testing.T, l lock.Locker, name string, grant span) {
	t.Helper()
	grant.check(ctx, t, "the holder", func() time.Duration {
		all, err := lock.Inspect(ctx, l, name)
		if err != nil || len(all) == 0 {
			t.Fatalf("Inspect returns %v, %v", all, err)
		}
		return all[0].HeldFor
	})
}

func (s store) checkRefusal(ctx context.Context, t *testing.T, l lock.Locker, name string, grant span) {
	t.Helper()
	if s.scheme == "mysql" { // it would take another query
		return
	}
	grant.check(ctx, t, "the refusal", func() time.Duration {
		_, err := l.TryAcquire(ctx, name)
		held, ok := errors.AsType[*lock.HeldError](err)
		if !ok {
			t.Fatalf("TryAcquire returns %v", err)
		}
		return held.HeldFor
	})
}

// checkList wants a waiter for the holder, but only in a List that asks for waiters.
func (s store) checkList(ctx context.Context, t *testing.T, l lock.Locker, name string, grant span) {
	t.Helper()
	if s.scheme == "mysql" { // it cannot list
		return
	}
	list := func(ctx context.Context) (all []lock.Entry) {
		for e, err := range lock.List(ctx, l, "") {
			must(t, err)
			all = append(all, e)
		}
		return all
	}
	if all := list(ctx); slices.ContainsFunc(all, func(e lock.Entry) bool { return e.Waits }) {
		t.Errorf("List yields a waiter: %+v", all)
	}
	grant.check(ctx, t, "a listed holder with one waiter", func() time.Duration {
		waiters := make(map[string]int)
		all := list(contract.WithWaiters(ctx))
		for _, e := range all {
			if e.Waits {
				waiters[e.Name]++
			}
		}
		for _, e := range all {
			isOurs := e.Name == name || s.scheme == "postgres" // which knows no names; all locks are equally old
			if isOurs && !e.Waits && (waiters[e.Name] == 1 || s.scheme == "file") {
				return e.HeldFor
			}
		}
		return 0
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
