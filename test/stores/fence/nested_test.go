package sqltest

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func wantNested(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "nested call") {
		t.Errorf("%s: %v, want ErrInvalid for a nested call", what, err)
	}
}

func (s sharedServer) awaitWaiters(t *testing.T, want int) {
	t.Helper()
	expect.Within(t, 30*time.Second, "the waiting transactions", func() bool {
		var n int
		must(t, s.admin.QueryRowContext(t.Context(), s.waiters).Scan(&n))
		return n == want
	})
}

// Raise is a Write, so these are all combinations. The outer transaction commits in each.
func nestedCalls(t *testing.T, s sharedServer) {
	calls, ctx := s.open(t, 32, time.Hour), expect.Context(t)
	var wg sync.WaitGroup
	defer wg.Wait()
	for outer := range calls {
		for inner := range calls {
			resource := t.Name() + ": " + inner + " in " + outer
			must(t, calls["Write"](ctx, resource, 5, writeNothing))
			want := func(works bool, err error) error {
				if works {
					return err
				}
				wantNested(t, resource, err)
				return nil
			}
			wg.Go(func() {
				outerShared, innerShared := strings.HasSuffix(outer, "Shared"), strings.HasSuffix(inner, "Shared")
				err := calls[outer](ctx, resource, 5, func(tx openTx) (err error) {
					check, isCheck := tx.recheck[inner]
					if isCheck {
						err = want(innerShared || !outerShared, check())
					}
					if outer == "Check" { // see callAfterCheckQueues
						return err
					}
					works := outerShared && innerShared && (isCheck || outer == "CheckShared")
					return errors.Join(err, want(works, calls[inner](ctx, resource, 5, writeNothing)))
				})
				if err != nil {
					t.Errorf("%s: %v", resource, err)
				}
			})
		}
	}
}

// A program may check a transaction, pass it to another goroutine, and begin the next one.
func callAfterCheckQueues(t *testing.T, s sharedServer) {
	db, ctx := connect(t, s.driver, s.dsn), expect.Context(t)
	commits := make(chan error, 2)
	for range cap(commits) { // the first has its turn at once, and the second after a wait
		tx, err := db.BeginTx(ctx, nil)
		must(t, err)
		must(t, s.dialect.Check(ctx, tx, t.Name(), 5))
		time.AfterFunc(1300*time.Millisecond, func() { commits <- tx.Commit() }) // later than a nested call fails
	}
	must(t, errors.Join(s.dialect.Raise(ctx, db, t.Name(), 5), <-commits, <-commits))
}

func nestedBehindSuccessor(t *testing.T, s sharedServer) {
	calls, ctx := s.open(t, 3, time.Hour), expect.Context(t)
	successor := make(chan error, 1)
	s.awaitWaiters(t, 0)
	must(t, calls["WriteShared"](ctx, t.Name(), 5, func(tx openTx) error {
		go func() { successor <- calls["Write"](ctx, t.Name(), 6, writeNothing) }()
		s.awaitWaiters(t, 1)
		for _, inner := range []string{"CheckShared", "WriteShared", "Write"} {
			wantNested(t, inner, calls[inner](ctx, t.Name(), 5, writeNothing))
		}
		wantNested(t, "Check in the transaction", tx.recheck["Check"]())
		return tx.recheck["CheckShared"]()
	}))
	must(t, <-successor)
}

// A call waits for another goroutine, even if its own has checked the resource before, and has
// it open in another database.
func othersQueue(t *testing.T, s sharedServer) {
	exec(t, s.admin, "CREATE DATABASE other")
	exec(t, connect(t, s.driver, s.otherDSN), s.dialect.Schema())
	other := s
	other.dsn = s.otherDSN
	calls, elsewhere, ctx := s.open(t, 3, time.Hour), other.open(t, 1, time.Hour), expect.Context(t)
	checked, begin, results := make(chan error), make(chan struct{}), make(chan error, 2)
	s.awaitWaiters(t, 0)
	for _, name := range []string{"Write", "WriteShared"} {
		go func() {
			checked <- calls["Check"](ctx, t.Name(), 5, writeNothing)
			<-begin
			call := func(openTx) error { return calls[name](ctx, t.Name(), 5, writeNothing) }
			if name == "Write" {
				results <- elsewhere[name](ctx, t.Name(), 5, call)
			} else {
				results <- call(openTx{})
			}
		}()
		must(t, <-checked)
	}
	must(t, calls["Write"](ctx, t.Name(), 5, func(openTx) error {
		close(begin)
		s.awaitWaiters(t, 2)
		select {
		case err := <-results:
			t.Fatalf("a call beside a Write returned %v, want it to wait", err)
		case <-time.After(1300 * time.Millisecond): // longer than a nested call waits
		}
		return nil
	}))
	must(t, errors.Join(<-results, <-results))
}
