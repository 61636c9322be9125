package mongodb

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestReplicaSet_Extra(t *testing.T) {
	const fixedTickets = "--setParameter=storageEngineConcurrencyAdjustmentAlgorithm=fixedConcurrentTransactions" // 128, for blockedDocument
	s := newSite(t, testserver.MongoDBOptions{ReplicaSet: true, Cuttable: true, Args: []string{fixedTickets}})
	admin := s.shop.Client().Database("admin")
	var reply struct{ Config bson.M }
	expect.OK(t, admin.RunCommand(expect.Context(t), bson.M{"replSetGetConfig": 1}).Decode(&reply))
	settings := reply.Config["settings"].(bson.D)
	settings[slices.IndexFunc(settings, func(e bson.E) bool { return e.Key == "electionTimeoutMillis" })].Value = 600_000 // only formerPrimary elects
	reply.Config["version"] = 100
	expect.OK(t, admin.RunCommand(expect.Context(t), bson.M{"replSetReconfig": reply.Config}).Err())

	t.Run("doctor", func(t *testing.T) {
		if got := findings(t, s.app); got != "[]" {
			t.Errorf("with all members: %s", got)
		}
		if got := findings(t, s.DirectURL("app:s3cret", s.Members[0])); !strings.Contains(got, "directConnection=true") {
			t.Errorf("with one member: %s", got)
		}
		_, err := lock.Open(expect.Context(t), s.DirectURL("app:s3cret", s.Members[1]))
		wantError(t, "a secondary", err, lock.ErrUnavailable, "not primary")
	})
	t.Run("floor grows", s.floorGrows)
	t.Run("converted", s.converted)
	t.Run("own client", s.ownClient)
	t.Run("blocked document", s.blockedDocument)
	t.Run("former primary", s.formerPrimary)
}

// ownClient has the weakest settings, and takes a lock within a transaction that it then aborts.
func (s *site) ownClient(t *testing.T) {
	registry := bson.NewRegistry()
	registry.RegisterTypeEncoder(reflect.TypeFor[string](), bson.ValueEncoderFunc(func(_ bson.EncodeContext, w bson.ValueWriter, v reflect.Value) error {
		return w.WriteString(strings.ToUpper(v.String()))
	}))
	var mu sync.Mutex
	var sent []bson.Raw
	monitor := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		mu.Lock()
		defer mu.Unlock()
		sent = append(sent, e.Command)
	}}
	client := connectTo(t, s.app+"&w=0&journal=false&readPreference=secondary&readConcernLevel=available&retryWrites=true&timeoutMS=60000",
		options.Client().SetRegistry(registry).SetBSONOptions(&options.BSONOptions{OmitEmpty: true, IntMinSize: true}).SetMonitor(monitor))
	session, err := client.StartSession()
	expect.OK(t, err)
	expect.OK(t, session.StartTransaction(options.Transaction().SetWriteConcern(writeconcern.Majority())))
	ctx := mongo.NewSessionContext(expect.Context(t), session)

	l, err := New(ctx, client.Database(testserver.MongoDatabase), Options{})
	expect.OK(t, err)
	defer l.Close()
	mu.Lock()
	sent = nil
	mu.Unlock()
	_, err = l.TryAcquire(ctx, "own")
	expect.OK(t, err)
	session.EndSession(ctx)
	if _, err := lockerAt(t, s.app).TryAcquire(ctx, "own"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("another Locker got %v, want ErrHeld", err)
	}

	mu.Lock()
	for _, command := range sent {
		if mode, _ := command.Lookup("$readPreference", "mode").StringValueOK(); mode != "" && mode != "primary" || !command.Lookup("txnNumber").IsZero() {
			t.Errorf("a command has the client's settings: %v", command)
		}
	}
	if grant := sent[len(sent)-1]; grant.Lookup("writeConcern", "w").String() != `"majority"` || grant.Lookup("writeConcern", "j").String() != "true" {
		t.Errorf("the grant is no journaled majority write: %v", grant)
	}
	mu.Unlock()
	expect.OK(t, l.Close())
	expect.OK(t, client.Ping(expect.Context(t), nil))
}

// blockedDocument deletes one lock's document in a transaction that stays open for two TTLs. The
// other locks must outlast that. About ten renewals wait for the document at a time, each with a
// write ticket. By default a server on two cores begins with four, and adds more only slowly.
func (s *site) blockedDocument(t *testing.T) {
	const ttl = 12 * time.Second
	ctx := expect.Context(t)
	l := lockerAt(t, s.app+"&ttl="+ttl.String())
	held := make([]*lock.Handle, 50)
	var wg sync.WaitGroup
	errs := make([]error, len(held))
	for i := range held {
		wg.Go(func() { held[i], errs[i] = l.TryAcquire(ctx, "blocked"+strconv.Itoa(i)) })
	}
	wg.Wait()
	expect.OK(t, errors.Join(errs...))
	session, err := s.shop.Client().StartSession()
	expect.OK(t, err)
	defer session.EndSession(ctx)
	expect.OK(t, session.StartTransaction())
	_, err = s.shop.Collection(defaultCollection).DeleteOne(mongo.NewSessionContext(ctx, session), idOf("blocked0"))
	expect.OK(t, err)

	expect.Within(t, 2*ttl, "the blocked lock to be lost", func() bool { return held[0].Context().Err() != nil })
	expect.OK(t, held[1].Extend(ctx, ttl))
	time.Sleep(ttl)
	expect.OK(t, session.AbortTransaction(ctx))
	for i := 1; i < len(held); i++ {
		wg.Go(func() { errs[i] = held[i].Extend(ctx, ttl) })
	}
	wg.Wait()
	expect.OK(t, errors.Join(errs...))
}

// formerPrimary asks a member that takes itself for the primary, although another has replaced it.
func (s *site) formerPrimary(t *testing.T) {
	ctx := expect.Context(t)
	old := storeAt(ctx, t, s.DirectURL("app:s3cret", s.Members[0]))
	before := expect.NewClaim(old, "before")
	before.TTL = time.Hour
	expect.OK(t, before.Take(ctx))
	expect.OK(t, old.RaiseRecord(ctx, "job", 1000))

	defer s.CutOff(s.Members[0])()
	var next *testserver.Member
	expect.Within(t, 30*time.Second, "an election", func() bool {
		for _, next = range s.Members[1:] { // only one with all writes can win
			if _, err := s.RunOn(ctx, next, "admin", `{"replSetStepUp": 1}`); err == nil {
				return true
			}
		}
		return false
	})
	_, err := s.Primary(ctx, next)
	expect.OK(t, err)
	current := storeAt(ctx, t, s.DirectURL("app:s3cret", next))
	after := expect.Take(t, current, "after")
	expect.OK(t, current.RaiseRecord(ctx, "job", 2000))
	if found, err := old.collection.Peek(ctx, []string{lease.Key("", "after")}); err != nil || found[0].Version != "" {
		t.Fatalf("the former primary is not cut off, or does not answer: %v, %v", found, err)
	}

	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	ask := func(c driver.Claim, op driver.Op) func() error {
		return func() error {
			c.Op, c.Sent, c.Answer = op, driver.Now(), driver.Answer{}
			old.Do(short, []*driver.Claim{&c})
			return c.Err
		}
	}
	var wg sync.WaitGroup
	for what, call := range map[string]func() error{
		"taking a free lock":         ask(expect.NewClaim(old, "free").Claim, driver.Take),
		"taking a held lock":         ask(expect.NewClaim(old, "before").Claim, driver.Take),
		"renewing a lock it has":     ask(before.Claim, driver.Renew),
		"renewing a lock it lacks":   ask(after.Claim, driver.Renew),
		"inspecting a lock it lacks": func() error { _, err := old.Inspect(short, "after"); return err },
		"reading a job's record":     func() error { _, err := old.ReadRecord(short, "job"); return err },
	} {
		wg.Go(func() { wantError(t, what, call(), lock.ErrUnavailable, "") })
	}
	wg.Wait()

	_, err = s.RunOn(ctx, next, testserver.MongoDatabase, `{"delete": "interlock_lease", "deletes": [{"q": {"_id": "interlock/before"}, "limit": 1}]}`)
	expect.OK(t, err)
	if again := expect.Take(t, current, "before"); again.Token <= before.Token {
		t.Errorf("after an election and a deletion, the token went from %d to %d", before.Token, again.Token)
	}
}
