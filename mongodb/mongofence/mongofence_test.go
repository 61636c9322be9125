package mongofence

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// shop is a database with a collection of sales.
type shop struct {
	*mongo.Database
	server *testserver.MongoDB
	url    string
}

func connect(t *testing.T, url string, opts ...*options.ClientOptions) *shop {
	t.Helper()
	client, err := mongo.Connect(append([]*options.ClientOptions{options.Client().ApplyURI(url)}, opts...)...)
	expect.OK(t, err)
	t.Cleanup(func() { _ = client.Disconnect(t.Context()) })
	return &shop{Database: client.Database(testserver.MongoDatabase), url: url}
}

func (s *shop) sell(ctx context.Context) error {
	_, err := s.Collection("sales").InsertOne(ctx, bson.M{})
	return err
}

func (s *shop) wantCount(t *testing.T, collection string, want int64) {
	t.Helper()
	if n, err := s.Collection(collection).CountDocuments(expect.Context(t), bson.M{}); n != want || err != nil {
		t.Errorf("%s has %d documents (%v), want %d", collection, n, err, want)
	}
}

func (s *shop) reset(t *testing.T) {
	t.Helper()
	for _, name := range []string{"sales", collectionName} {
		expect.OK(t, s.Collection(name).Drop(expect.Context(t)))
	}
	expect.OK(t, s.CreateCollection(expect.Context(t), "sales"))
}

// fail makes the server fail a command some times.
func (s *shop) fail(t *testing.T, command string, times int, how string) {
	t.Helper()
	_, err := s.server.Run(expect.Context(t), "admin",
		fmt.Sprintf(`{"configureFailPoint": "failCommand", "mode": {"times": %d}, "data": {"failCommands": [%q], %s}}`, times, command, how))
	expect.OK(t, err)
}

// pause starts a Write of "a" and "b" that sells and then stops, until resume is called.
func (s *shop) pause(t *testing.T, token lock.Token) (resume func() error) {
	t.Helper()
	ctx := expect.Context(t)
	resumed, cancel := context.WithCancel(ctx)
	paused, result := make(chan struct{}), make(chan error, 1)
	stop := sync.OnceFunc(func() { close(paused); <-resumed.Done() })
	go func() {
		result <- Write(ctx, s.Database, "a", token, func(ctx context.Context) error {
			if err := Check(ctx, s.Database, "b", token); err != nil {
				return err
			}
			if err := s.sell(ctx); err != nil {
				return err
			}
			stop()
			return nil
		})
	}()
	select {
	case <-paused:
	case err := <-result:
		t.Fatalf("the Write that was to pause returned %v", err)
	}
	return func() error { cancel(); return <-result }
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// soon ends before the server ends an open transaction.
func soon(t *testing.T) context.Context { return within(t, 30*time.Second) }

func wantError(t *testing.T, err, want error, text string) {
	t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %v with %q", err, want, text)
	}
}

func monitor(started func(*event.CommandStartedEvent)) *options.ClientOptions {
	return options.Client().SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) { started(e) }})
}

func TestWrite_ReplicaSet_Extra(t *testing.T) {
	server := testserver.NeedMongoDB(t, testserver.MongoDBOptions{ReplicaSet: true, Args: []string{"--setParameter=enableTestCommands=1"}})
	for _, user := range []string{"app", "other"} {
		_, err := server.Run(expect.Context(t), testserver.MongoDatabase, fmt.Sprintf(`{"createUser": %q, "pwd": "pw", "roles": ["readWrite"], "writeConcern": {"w": 3}}`, user))
		expect.OK(t, err)
	}
	for _, test := range []struct {
		name string
		run  func(*testing.T, *shop)
	}{
		{"first use by many", firstUse},
		{"paused holder is ended", pausedHolder},
		{"busy holder is overtaken", busyHolder},
		{"writers of one holder do not retry", manyWriters},
		{"successor skips the queue", queuedWriters},
		{"busy holder yields", yieldingHolder},
		{"hung function is outlived", hungFunction},
		{"opposite orders commit", oppositeOrders},
		{"blocked Write lets others pass", blockedWrite},
		{"last item is sold once", lastItem},
		{"equal token and other user wait", waiters},
		{"late kill spares pooled sessions", lateKill},
		{"client settings are ignored", clientSettings},
		{"failure rolls back", rollback},
		{"own commit is unconfirmed", ownCommit},
		{"misuse fails at once", misuse},
		{"retries write once", retries},
		{"ctx ends during the commit", endDuringCommit},
		{"lost commit blocks no successor", lostCommit},
		{"election writes once", election},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := connect(t, server.URL("app:pw"))
			s.server = server
			s.reset(t)
			test.run(t, s)
		})
	}
}

func TestWrite_Mongos_Extra(t *testing.T) {
	s := connect(t, testserver.NeedMongos(t))
	for _, test := range []func(*testing.T, *shop){firstUse, pausedHolder, manyWriters, lastItem} {
		s.reset(t)
		test(t, s)
	}
}

func TestWrite_Standalone_IsUnsupported_Extra(t *testing.T) {
	s := connect(t, testserver.NeedMongoDB(t, testserver.MongoDBOptions{NoLogin: true}).URL(""))
	wantError(t, Write(soon(t), s.Database, "a", 1, s.sell), lock.ErrUnsupported, "standalone")
	s.wantCount(t, "sales", 0)
	s.wantCount(t, collectionName, 0)
}

// The second error is one after which Write calls its function again.
func ownCommit(t *testing.T, s *shop) {
	for i, own := range []error{errors.New("later step failed"), mongo.CommandError{Labels: []string{labelTransient}}} {
		err := Write(within(t, 10*time.Second), s.Database, "a", 1, func(ctx context.Context) error {
			return errors.Join(s.sell(ctx), mongo.SessionFromContext(ctx).CommitTransaction(ctx), own)
		})
		wantError(t, err, fence.ErrUnconfirmed, own.Error())
		s.wantCount(t, "sales", int64(i+1))
	}
}

func firstUse(t *testing.T, s *shop) {
	var all sync.WaitGroup
	for i := range 16 {
		all.Go(func() {
			if err := Write(soon(t), s.Database, fmt.Sprint(i%4), 1, s.sell); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	s.wantCount(t, "sales", 16)
	s.wantCount(t, collectionName, 4)
	if n := s.Client().NumberSessionsInProgress(); n != 0 {
		t.Errorf("%d sessions did not return to the pool", n)
	}
	stored, err := s.Collection(collectionName).FindOne(soon(t), bson.M{"_id": []byte("0")}).Raw()
	if want := `{"_id": {"$binary":{"base64":"MA==","subType":"00"}},"token": {"$numberLong":"1"},"writes": {"$numberLong":"4"}}`; stored.String() != want {
		t.Errorf("stored %v (%v), want %s", stored, err, want)
	}
}

func pausedHolder(t *testing.T, s *shop) {
	next := connect(t, s.url)
	for i, resource := range []string{"a", "b"} {
		token := lock.Token(5 + i)
		resume := s.pause(t, token)
		registered := bson.M{"_id.resource": []byte(resource), "_id.token": int64(token), "_id.session.id": bson.M{"$type": "binData"}}
		expect.OK(t, next.Collection(collectionName).FindOne(soon(t), registered).Err())
		began := time.Now()
		expect.OK(t, Write(soon(t), next.Database, resource, token+1, next.sell))
		t.Logf("the takeover took %v", time.Since(began))
		wantError(t, next.Collection(collectionName).FindOne(soon(t), registered).Err(), mongo.ErrNoDocuments, "")
		wantError(t, resume(), fence.ErrStale, "")
	}
	s.wantCount(t, "sales", 2)
	s.wantCount(t, collectionName, 2)
}

func busyHolder(t *testing.T, s *shop) {
	ctx, next := expect.Context(t), connect(t, s.url)
	var writers sync.WaitGroup
	defer writers.Wait()
	var accepted atomic.Int64
	for range 16 {
		writers.Go(func() {
			for {
				if err := Write(ctx, s.Database, "a", 5, s.sell); err != nil {
					wantError(t, err, fence.ErrStale, "")
					return
				}
				accepted.Add(1)
			}
		})
	}
	expect.Within(t, time.Minute, "32 writes", func() bool { return accepted.Load() >= 32 })
	began := time.Now()
	expect.OK(t, Raise(soon(t), next.Database, "a", 6))
	t.Logf("the takeover took %v", time.Since(began))
	sold, err := next.Collection("sales").CountDocuments(ctx, bson.M{})
	expect.OK(t, err)
	writers.Wait()
	s.wantCount(t, "sales", sold)
	s.wantCount(t, "sales", accepted.Load())
}

func waiters(t *testing.T, s *shop) {
	other := connect(t, s.server.URL("other:pw"))
	for _, resource := range []string{"a", "b"} {
		expect.OK(t, Raise(soon(t), other.Database, resource, 5))
	}
	resume := s.pause(t, 5)
	wantError(t, Raise(soon(t), s.Database, "a", 4), fence.ErrStale, "")
	expect.OK(t, Raise(soon(t), s.Database, "c", 9))
	wantError(t, Raise(within(t, time.Second), s.Database, "a", 5), context.DeadlineExceeded, "")
	wantError(t, Raise(within(t, time.Second), other.Database, "a", 6), context.DeadlineExceeded, "")
	expect.OK(t, resume())
	s.wantCount(t, "sales", 1)
}

// Just before the kill, the paused holder commits, and its process begins other transactions.
func lateKill(t *testing.T, s *shop) {
	ctx, resume := soon(t), s.pause(t, 5)
	var unrelated []*mongo.Session
	next := connect(t, s.url, monitor(func(e *event.CommandStartedEvent) {
		if e.CommandName != "killSessions" || unrelated != nil {
			return
		}
		expect.OK(t, resume())
		for range 4 { // more than the pool has
			session, err := s.Client().StartSession()
			expect.OK(t, err)
			expect.OK(t, session.StartTransaction())
			expect.OK(t, s.sell(mongo.NewSessionContext(ctx, session)))
			unrelated = append(unrelated, session)
		}
	}))
	expect.OK(t, Raise(ctx, next.Database, "a", 6))
	for _, session := range unrelated {
		if err := session.CommitTransaction(ctx); err != nil {
			t.Errorf("an unrelated transaction: %v", err)
		}
	}
	s.wantCount(t, "sales", 5)
}

func clientSettings(t *testing.T, s *shop) {
	var sent []string
	lax := connect(t, s.url+"&w=0&readPreference=secondary&readConcernLevel=available&retryWrites=false",
		options.Client().SetBSONOptions(&options.BSONOptions{OmitEmpty: true, IntMinSize: true}),
		monitor(func(e *event.CommandStartedEvent) {
			w, _ := e.Command.Lookup("writeConcern", "w").StringValueOK()
			level, _ := e.Command.Lookup("readConcern", "level").StringValueOK()
			sent = append(sent, e.CommandName+":"+w+level)
		}))
	expect.OK(t, Write(soon(t), lax.Database, "a", 1, lax.sell))
	sent = nil
	expect.OK(t, Write(soon(t), lax.Database, "a", 1, func(ctx context.Context) error { return lax.Collection("sales").FindOne(ctx, bson.M{}).Err() }))
	if want := "[insert: findAndModify:snapshot find: commitTransaction:majority findAndModify:majority]"; fmt.Sprint(sent) != want {
		t.Errorf("sent %v, want %s", sent, want)
	}
	resume := s.pause(t, 5)
	expect.OK(t, Raise(soon(t), lax.Database, "a", 6))
	wantError(t, resume(), fence.ErrStale, "")
}

func rollback(t *testing.T, s *shop) {
	soldOut := errors.New("sold out")
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	sellAnd := func(end func() error) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = p.(error)
			}
		}()
		return Write(ctx, s.Database, "a", 9, func(ctx context.Context) error { return errors.Join(s.sell(ctx), end()) })
	}
	expect.OK(t, Raise(ctx, s.Database, "a", 1))
	wantError(t, sellAnd(func() error { return soldOut }), soldOut, "")
	wantError(t, sellAnd(func() error { panic(soldOut) }), soldOut, "")
	s.wantCount(t, "sales", 0)
	wantError(t, sellAnd(func() error { return errors.Join(s.sell(ctx), soldOut) }), soldOut, "")
	s.wantCount(t, "sales", 1) // the outer ctx is outside the fence
	wantError(t, sellAnd(func() error { cancel(); return nil }), context.Canceled, "")
	expect.OK(t, Raise(soon(t), s.Database, "a", 3))
	s.wantCount(t, "sales", 1)
}

func misuse(t *testing.T, s *shop) {
	outer := soon(t)
	wantError(t, Raise(outer, nil, "a", 1), lock.ErrInvalid, "nil")
	wantError(t, Write(outer, s.Database, "a", 1, nil), lock.ErrInvalid, "nil")
	expect.OK(t, Write(outer, s.Database, "a", 1, func(ctx context.Context) error {
		elsewhere := make(chan error)
		go func() { elsewhere <- Raise(ctx, s.Database, "a", 1) }()
		wantError(t, <-elsewhere, lock.ErrInvalid, "nested")
		wantError(t, Raise(outer, s.Database, "a", 1), lock.ErrInvalid, "nested")
		wantError(t, Check(outer, s.Database, "a", 1), lock.ErrInvalid, "no transaction")
		wantError(t, Check(ctx, connect(t, s.url).Database, "a", 1), lock.ErrInvalid, "no transaction")
		wantError(t, Check(ctx, nil, "a", 1), lock.ErrInvalid, "nil")
		return Check(ctx, s.Database, "a", 1)
	}))
	err := Write(outer, s.Database, "a", 1, func(ctx context.Context) error {
		_, _ = s.Collection("sales").InsertMany(ctx, []bson.M{{"_id": 1}, {"_id": 1}})
		return nil
	})
	if err == nil || errors.Is(err, fence.ErrUnconfirmed) || !strings.Contains(err.Error(), "must return the error") {
		t.Errorf("a function that hides an error: %v", err)
	}
	if err := Raise(outer, s.Client().Database("forbidden"), "a", 1); err == nil || !strings.Contains(err.Error(), "the user needs") {
		t.Errorf("without rights: %v", err)
	}
}

// unacknowledged lets the server carry out a command without confirming it.
const unacknowledged = `"writeConcernError": {"code": 64, "errmsg": "waiting for replication timed out"}`

func retries(t *testing.T, s *shop) {
	expect.OK(t, Raise(soon(t), s.Database, "a", 1))
	for i, c := range []struct {
		command, how string
		calls        int
	}{
		{"find", `"errorCode": 112`, 4},
		{"find", `"errorCode": 11601`, 4},
		{"commitTransaction", `"errorCode": 251`, 4},
		{"commitTransaction", `"errorCode": 251, "errorLabels": []`, 1},
		{"commitTransaction", `"closeConnection": true`, 1},
		{"commitTransaction", unacknowledged, 1},
		{"commitTransaction", `"writeConcernError": {"code": 11601, "errmsg": "interrupted"}`, 1},
	} {
		s.fail(t, c.command, 3, c.how)
		calls := 0
		err := Write(soon(t), s.Database, "a", 1, func(ctx context.Context) error {
			calls++
			return errors.Join(s.sell(ctx), s.Collection("sales").FindOne(ctx, bson.M{}).Err())
		})
		if err != nil || calls != c.calls {
			t.Errorf("%+v: %v after %d calls", c, err, calls)
		}
		s.wantCount(t, "sales", int64(i+1))
	}
}

func endDuringCommit(t *testing.T, s *shop) {
	write := func() error {
		ctx, cancel := context.WithCancel(soon(t))
		defer cancel()
		holder := connect(t, s.url, monitor(func(e *event.CommandStartedEvent) {
			if e.CommandName == "commitTransaction" {
				cancel()
			}
		}))
		return Write(ctx, holder.Database, "a", 1, holder.sell)
	}
	expect.OK(t, write())
	s.fail(t, "commitTransaction", 10000, unacknowledged)
	defer s.fail(t, "commitTransaction", 0, unacknowledged)
	if err := write(); !errors.Is(err, fence.ErrUnconfirmed) || errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want only ErrUnconfirmed", err)
	}
	s.wantCount(t, "sales", 2)
}

func lostCommit(t *testing.T, s *shop) {
	s.fail(t, "commitTransaction", 1, `"errorCode": 8`)
	wantError(t, Write(soon(t), s.Database, "a", 5, s.sell), fence.ErrUnconfirmed, "")
	expect.OK(t, Raise(soon(t), connect(t, s.url).Database, "a", 6))
	s.wantCount(t, "sales", 0)
}

func election(t *testing.T, s *shop) {
	var steppedDown atomic.Bool
	expect.OK(t, Write(expect.Context(t), s.Database, "a", 5, func(ctx context.Context) error {
		if err := s.sell(ctx); err != nil || steppedDown.Swap(true) {
			return err
		}
		_, err := s.server.Run(ctx, "admin", `{"replSetStepDown": 60, "secondaryCatchUpPeriodSecs": 30}`)
		return err
	}))
	s.wantCount(t, "sales", 1)
	wantError(t, Raise(soon(t), s.Database, "a", 4), fence.ErrStale, "")
}
