package mongofence

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// start starts n Writes with token 5. wait expects each to return want.
func (s *shop) start(t *testing.T, n int, resource string, write func(context.Context) error) (wait func(want error)) {
	ctx, results := expect.Context(t), make(chan error, n)
	for range n {
		go func() { results <- Write(ctx, s.Database, resource, 5, write) }()
	}
	return func(want error) {
		t.Helper()
		for range n {
			if err := <-results; !errors.Is(err, want) {
				t.Errorf("a Write of %q returned %v, want %v", resource, err, want)
			}
		}
	}
}

func (s *shop) awaitQueue(t *testing.T, resource string, n int) {
	t.Helper()
	key := queueKey{s.Client(), s.Name(), resource, 5}
	expect.Within(t, 30*time.Second, fmt.Sprint(n, " queued Writes"), func() bool { return members(key) >= n })
}

func (s *shop) checkAndSell(resource string) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := Check(ctx, s.Database, resource, 5); err != nil {
			return err
		}
		return s.sell(ctx)
	}
}

func manyWriters(t *testing.T, s *shop) {
	const writers = 64
	expect.OK(t, Write(soon(t), s.Database, "a", 5, s.sell))
	var commands atomic.Int64
	holder := connect(t, s.url, monitor(func(*event.CommandStartedEvent) { commands.Add(1) }))
	holder.start(t, writers, "a", holder.sell)(nil)
	if n := commands.Load(); n > 6*writers {
		t.Errorf("%d commands for %d commits, want about 5 each", n, writers)
	}
	s.wantCount(t, "sales", 1+writers)
}

func queuedWriters(t *testing.T, s *shop) {
	resume := s.pause(t, 5)
	// One of these may get in between the kill and the successor, so they sell nothing.
	wait := s.start(t, 32, "a", func(context.Context) error { return fence.ErrStale })
	s.awaitQueue(t, "a", 32)
	wantError(t, Raise(within(t, 2*turnTimeout), s.Database, "a", 5), context.DeadlineExceeded, "waiting for other writes")
	registered, err := s.Collection(collectionName).CountDocuments(soon(t), bson.M{"_id.resource": []byte("a")})
	if err != nil || registered > 4 { // two, unless the server stalls
		t.Errorf("the successor has %d sessions to end (%v)", registered, err)
	}
	expect.OK(t, Write(soon(t), s.Database, "a", 6, s.sell))
	wait(fence.ErrStale)
	wantError(t, resume(), fence.ErrStale, "")
	s.wantCount(t, "sales", 1)
}

// The holder learns of a mark after a commit, or after an attempt that failed as if by a kill.
func yieldingHolder(t *testing.T, s *shop) {
	for _, result := range []error{nil, mongo.CommandError{Code: codeInterrupted}} {
		key := queueKey{s.Client(), s.Name(), "a", 5}
		q := joinQueue(key)
		var marked time.Time
		sell := func(ctx context.Context) error {
			if waited := time.Since(marked); waited < yieldPause {
				t.Errorf("after %v, the holder went on within %v", result, waited)
			}
			return s.sell(ctx)
		}
		expect.OK(t, Write(soon(t), s.Database, "a", 5, func(ctx context.Context) error {
			if !marked.IsZero() {
				return sell(ctx)
			}
			if err := Check(ctx, s.Database, "b", 5); err != nil {
				return err
			}
			next := claim{db: s.Database, resource: "b", token: 6}
			_, err := next.collection(majority).UpdateMany(soon(t), bson.M{"_id": next.earlier()}, bson.M{"$set": bson.M{"ended": true}})
			marked = time.Now()
			return errors.Join(err, result)
		}))
		expect.OK(t, Write(soon(t), s.Database, "a", 5, sell))
		q.leave()
	}
}

func hungFunction(t *testing.T, s *shop) {
	resume := s.pause(t, 5)
	wait := s.start(t, 4, "a", s.sell)
	s.awaitQueue(t, "a", 4)
	// This ends the transaction sooner than transactionLifetimeLimitSeconds would.
	var sessions []bson.Raw
	expect.OK(t, s.Collection(collectionName).Distinct(soon(t), "_id.session", bson.M{"_id.resource": []byte("b")}).Decode(&sessions))
	expect.OK(t, s.Client().Database("admin").RunCommand(soon(t), bson.M{"killSessions": sessions}).Err())
	wait(nil)
	s.wantCount(t, "sales", 4)
	expect.OK(t, resume())
	s.wantCount(t, "sales", 5)
}

func oppositeOrders(t *testing.T, s *shop) {
	wait := s.start(t, 16, "a", s.checkAndSell("b"))
	s.start(t, 16, "b", s.checkAndSell("a"))(nil)
	wait(nil)
	s.wantCount(t, "sales", 32)
}

func blockedWrite(t *testing.T, s *shop) {
	resume := s.pause(t, 5)
	wait := s.start(t, 4, "c", s.checkAndSell("b"))
	s.awaitQueue(t, "b", 4)
	expect.OK(t, Write(soon(t), s.Database, "c", 5, s.sell))
	expect.OK(t, resume())
	wait(nil)
	s.wantCount(t, "sales", 6)
}

// transactor runs body in a transaction, and again after an error that says to retry.
type transactor func(ctx context.Context, body func(context.Context) error) error

func (s *shop) ownTransaction(concern *readconcern.ReadConcern) transactor {
	return func(ctx context.Context, body func(context.Context) error) error {
		return s.Client().UseSession(ctx, func(ctx context.Context) error {
			_, err := mongo.SessionFromContext(ctx).WithTransaction(ctx, func(ctx context.Context) (any, error) {
				return nil, body(ctx)
			}, options.Transaction().SetReadConcern(concern).SetWriteConcern(majority))
			return err
		})
	}
}

// Token 6 counts the sales, then token 5 sells the only item, and then token 6 calls Check.
func lastItem(t *testing.T, s *shop) {
	transactors := map[string]transactor{
		"local":    s.ownTransaction(readconcern.Local()),
		"majority": s.ownTransaction(readconcern.Majority()),
		"snapshot": s.ownTransaction(readconcern.Snapshot()),
		"Write": func(ctx context.Context, body func(context.Context) error) error {
			return Write(ctx, s.Database, "outer", 6, body)
		},
	}
	earlier := map[string]func(context.Context) error{
		"Write": func(ctx context.Context) error { return Write(ctx, s.Database, "a", 5, s.sell) },
		"Check": func(ctx context.Context) error { return transactors["local"](ctx, s.checkAndSell("a")) },
	}
	for state, raised := range map[string][]string{"no collection": nil, "no token": {"b"}, "token 5": {"a"}} {
		for first, sell := range earlier {
			for second, transact := range transactors {
				t.Run(fmt.Sprintf("%s, %s, %s", state, first, second), func(t *testing.T) {
					s.reset(t)
					for _, resource := range raised {
						expect.OK(t, Raise(soon(t), s.Database, resource, 5))
					}
					s.sellAfter(t, sell, transact)
					s.wantCount(t, "sales", 1)
				})
			}
		}
	}
}

func (s *shop) sellAfter(t *testing.T, earlier func(context.Context) error, transact transactor) {
	interleave := sync.OnceValue(func() error {
		result := make(chan error)
		go func() { result <- earlier(soon(t)) }() // on this goroutine, a Write would be nested
		return <-result
	})
	expect.OK(t, transact(soon(t), func(ctx context.Context) error {
		sold, err := s.Collection("sales").CountDocuments(ctx, bson.M{})
		if err != nil {
			return err
		}
		expect.OK(t, interleave())
		if err := Check(ctx, s.Database, "a", 6); err != nil || sold > 0 {
			return err
		}
		return s.sell(ctx)
	}))
}
