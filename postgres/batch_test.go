package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

func readerClaim(st *store, name string) *expect.Claim {
	c := longClaim(st, name)
	c.Others = driver.Any
	return c
}

// batchOf returns n claims, which are named by their index before edit.
func batchOf(st *store, n int, edit func(*driver.Claim)) (claims []*driver.Claim) {
	for i := range n {
		claims = append(claims, &longClaim(st, fmt.Sprint(i)).Claim)
		edit(claims[i])
	}
	return claims
}

func doAll(t *testing.T, st *store, op driver.Op, claims []*driver.Claim, want driver.State) {
	t.Helper()
	for _, c := range claims {
		c.Op, c.Answer = op, driver.Answer{}
	}
	st.Do(expect.Context(t), claims)
	for _, c := range claims {
		if c.State != want || c.Err != nil {
			t.Fatalf("%s: %+v, want state %d", c.Name, c.Answer, want)
		}
	}
}

// A free name waits for its whole call, so whatever may share that must take one round trip.
func TestBatch_RoundTrips(t *testing.T) {
	t.Parallel()
	server := databaseFor(t)
	proxy, url := via(t, server)
	st, other := storeOn(t, url, Options{}), storeOn(t, server.URL(), Options{})
	if !st.Traits().SameName {
		t.Error("each reader of a name needs a call of its own")
	}
	held := func(c *driver.Claim) { c.Name += " held" }
	rivals := batchOf(other, 3, held)
	doAll(t, other, driver.Take, rivals, driver.Granted)
	for kind, k := range map[string]struct {
		edit  func(*driver.Claim)
		state driver.State
		trips int64
	}{
		"readers": {func(c *driver.Claim) { c.Name, c.Others = "n", driver.Any }, driver.Granted, 1},
		"tokens":  {func(c *driver.Claim) { c.Fenced = true }, driver.Granted, 1},
		"refused": {held, driver.Held, 1},
		"leaders": {func(c *driver.Claim) { c.Publish = true }, driver.Granted, 2},
		"slots":   {func(c *driver.Claim) { c.Others = 3 }, driver.Granted, 2},
	} {
		least := int64(100)
		for range 5 { // some also count a ping, or a check of the lock table
			claims, before := batchOf(st, len(rivals), k.edit), proxy.Requests()
			doAll(t, st, driver.Take, claims, k.state)
			least = min(least, proxy.Requests()-before)
			if c := claims[0]; st.IsMultiStep(c) != (k.trips > 1) || c.State == driver.Held && c.Left != c.TTL {
				t.Fatalf("%s: IsMultiStep is %v, and the holder has %v left", kind, st.IsMultiStep(c), c.Left)
			}
			doAll(t, st, driver.Free, claims, driver.Gone)
		}
		if least != k.trips {
			t.Errorf("%s: %d round trips, want %d", kind, least, k.trips)
		}
	}
	doAll(t, other, driver.Free, rivals, driver.Gone)
}

// No answer arrives in this test until the end, so what reaches the server has waited for none.
func TestBatch_FreeNameWaitsForNoOtherAnswer(t *testing.T) {
	t.Parallel()
	p := pipelineTakes(t, "reader", "reader", "reader")
	take := func(c *expect.Claim) <-chan error {
		result := make(chan error, 1)
		go func() { result <- c.Take(expect.Context(t)) }()
		return result
	}
	late, free := readerClaim(p.st, "reader"), longClaim(p.st, "free")
	writerResult := take(longClaim(p.st, "reader"))
	within(t, 15*time.Second, "the writer is blocked", func() bool { return p.s.countBlocked() == 1 })
	lateResult := take(late)
	within(t, 15*time.Second, "a later reader is behind the writer", func() bool { return p.s.countBlocked() == 2 })
	freeResult := take(free)
	waitsFor(t, p.admin, "free", 1)

	p.proxy.SetMode(faultproxy.Pass)
	if err := receive(t, writerResult); !errors.Is(err, expect.ErrHeld) {
		t.Errorf("a writer beside readers: %v", err)
	}
	must(t, errors.Join(receive(t, lateResult), receive(t, freeResult)))
	for i, c := range p.claims {
		must(t, receive(t, p.results[i]))
		expect.Free(t, c)
	}
	waitsFor(t, p.admin, "reader", 1)
	expect.Free(t, late)
	expect.Free(t, free)
	waitsFor(t, p.admin, "reader", 0)
}

// After a failure, the server's count of a shared lock may or may not include the reader.
func TestBatch_FailedReadersLeaveTheLockToTheLast(t *testing.T) {
	t.Parallel()
	server := databaseFor(t)
	admin := poolOf(t, server.URL())
	for name, failing := range map[string]string{
		"counted":     "SELECT 1 / (NOT pg_try_advisory_lock_shared(($2::bigint[])[1]))::int, $3::text",
		"not counted": "SELECT 1 / (cardinality($2::bigint[]) < 0)::int, $3::text",
	} {
		st := storeOn(t, server.URL(), Options{})
		stays := readerClaim(st, name)
		must(t, stays.Take(t.Context()))
		s := stays.Data.(*claimState).s
		_, _ = s.value(t.Context(), pgsession.Guarded("il_try_shared_many", failing), "{1}", "")
		for range 3 {
			claims := batchOf(st, 2, func(c *driver.Claim) { c.Name, c.Others = name, driver.Any })
			if st.Do(expect.Context(t), claims); claims[0].State != driver.Gone || !pgerr.HasCode(claims[0].Err, "22012") {
				t.Fatalf("%s: a failing reader: %+v", name, claims[0].Answer)
			}
		}
		waitsFor(t, admin, name, 1)
		expect.Free(t, stays)
		if pids, err := locked(t.Context(), admin, name); err != nil || len(pids) > 0 || s.Err() != nil {
			t.Errorf("%s: after the last release, %v have the lock (%v), and the session's error is %v", name, pids, err, s.Err())
		}
	}
}

func TestPlanAcquire_ReadersWaitForAnUndo(t *testing.T) {
	s := &session{Session: new(pgsession.Session), locks: make(map[int64]*claimState)}
	failed, refused, late := &claimState{s: s, shared: true}, &claimState{s: s, shared: true}, &claimState{s: s, shared: true}
	failed.planAcquire()
	refused.planAcquire()
	failed.applyError(pgerr.ErrTimeout)
	if late.planAcquire() {
		t.Fatal("a new reader puts off the undo")
	}
	refused.applyTry("f", lockTable{}, nil)
	if refused.phase != claimUndoing || late.planAcquire() {
		t.Fatalf("during the undo the phases are %d and %d", refused.phase, late.phase)
	}
	refused.applyUnlock("t")
	if !late.planAcquire() {
		t.Error("the reader is not sent after the undo")
	}
}

func TestBatch_LabelsLeaveRoomInTheLockTable(t *testing.T) {
	t.Parallel()
	server := own(t, "max_locks_per_transaction=10", "max_connections=40")
	admin, st := poolOf(t, server.URL()), storeOn(t, server.URL(), Options{})
	labelLocks := func() (n int) {
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks l WHERE locktype = 'advisory' AND "+pgkeys.IsLabelSQL+notStamp).Scan(&n))
		return n
	}
	claims := batchOf(st, 5, func(c *driver.Claim) { c.Publish, c.Owner = true, strings.Repeat("o", 150) })
	want := 2 * len(pgkeys.Label(0, claims[0])) // a third would exceed a quarter of the table
	doAll(t, st, driver.Take, claims[2:], driver.Granted)
	doAll(t, st, driver.Take, claims[:2], driver.Granted)
	if n := labelLocks(); n != want {
		t.Errorf("labels take %d entries of 400, want %d", n, want)
	}
	doAll(t, st, driver.Free, claims[2:], driver.Gone)
	doAll(t, st, driver.Renew, claims[:2], driver.Granted)
	if n := labelLocks(); n != want {
		t.Errorf("after a renewal two labels take %d entries, want %d", n, want)
	}
	doAll(t, st, driver.Free, claims[:2], driver.Gone)
	if n := labelLocks(); n > 0 {
		t.Errorf("%d entries of labels are left", n)
	}
}

func TestBatch_OneNameIsHeld_GrantsOnlyTheOthers(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	st := storeOn(t, url, Options{})
	expect.Take(t, storeOn(t, url, Options{}), "1")
	claims := batchOf(st, 3, func(*driver.Claim) {})
	st.Do(expect.Context(t), claims)
	for i, want := range []driver.State{driver.Granted, driver.Held, driver.Granted} {
		if claims[i].State != want {
			t.Fatalf("claim %d: got %+v, want state %d", i, claims[i].Answer, want)
		}
	}
	doAll(t, st, driver.Free, claims, driver.Gone)
}
