package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
)

// leaderLabels has one connection lead several terms, whose labels must not mix.
func leaderLabels(t *testing.T, server *testserver.MariaDB) {
	candidate, follower := openLocker(t, server.Addrs()[0]), openLocker(t, server.Addrs()[0])
	holder := func(name string) lock.Entry {
		e, err := leader.Of(t.Context(), follower, name)
		if must(t, err); e == nil {
			t.Fatalf("%s has no holder", name)
		}
		return *e
	}
	acquire(t, candidate, lock.Owner("ordinary")) // it keeps the connection
	var before lock.Entry
	for _, owner := range []string{strings.Repeat("\xff", lock.MaxOwnerLen), "web-1:8080", "web-1:8080", "ü\x00'\n", ""} {
		ctx, resign := context.WithTimeout(t.Context(), time.Minute)
		var e lock.Entry
		var h *lock.Handle
		must(t, leader.Run(ctx, candidate, "election", func(ctx context.Context, _ leader.Term) error {
			e = holder("election")
			h, _ = lock.FromContext(ctx)
			resign()
			return nil
		}, leader.LockOptions(lock.Owner(owner)), leader.MayOverlap()))
		resign()
		must(t, h.Release(t.Context())) // Run does not wait for a slow release
		if e.Owner != owner || e.ID == before.ID || time.Since(e.Since).Abs() > time.Minute {
			t.Errorf("%+v follows %+v, want the owner %q", e, before, owner)
		}
		before = e
	}

	ordinary := holder(t.Name())
	if ordinary.Owner != "" || !strings.HasPrefix(before.ID, ordinary.ID+" ") {
		t.Fatalf("the ordinary lock is %+v, want no owner, and the connection of %+v", ordinary, before)
	}
	db, err := sql.Open("mysql", server.DSN())
	must(t, err)
	defer db.Close()
	for bit := range 8 * 20 {
		var free bool
		must(t, db.QueryRowContext(t.Context(), "SELECT IS_FREE_LOCK(?)", labelBit(lockName("", "election"), bit)+ordinary.ID).Scan(&free))
		if !free {
			t.Fatalf("bit %d of a label is left", bit)
		}
	}
}

// laterLabels pretends that a session has many labels, which would take the server seconds.
func laterLabels(t *testing.T, server *testserver.MariaDB) {
	s, first := openStore(t, server), claim(t, "first")
	do(t, s, first, driver.Take, driver.Granted)
	on := first.Data.(*session)
	pretend := func(n int) (before int) {
		on.mu.Lock()
		defer on.mu.Unlock()
		before, on.labelLocks = on.labelLocks, n
		return before
	}
	pretend(maxMariaDBLabelLocks)
	c := claim(t, "leader")
	c.Name, c.Owner, c.Publish = fmt.Sprint(c.Name, " leader"), "web-1:8080", true
	do(t, s, c, driver.Take, driver.Granted)
	if n := pretend(maxPromptLabelLocks); n != maxMariaDBLabelLocks {
		t.Errorf("labels have %d locks", n)
	}
	if !on.IsLabelMissing(c) || on.IsLabelMissing(first) {
		t.Error("only the leader's label must be reported as missing")
	}
	do(t, s, c, driver.Renew, driver.Granted)
	if on.IsLabelMissing(c) {
		t.Error("a label that has found room is reported as missing")
	}
	expect.Within(t, time.Minute, "the label, once there is room", func() bool {
		entries, err := s.Inspect(t.Context(), c.Name)
		must(t, err)
		return len(entries) == 1 && entries[0].Owner == c.Owner
	})
	do(t, s, c, driver.Free, driver.Gone)
	if n := pretend(0); n != maxPromptLabelLocks {
		t.Errorf("a released label still counts with %d locks", n-maxPromptLabelLocks)
	}
	do(t, s, first, driver.Free, driver.Gone)
}

func TestSendLabelChanges_ManyLabels_NoClaimWaits(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	s := &session{ctx: ended, calls: 1, wake: make(chan struct{}, 1), labelLocks: maxPromptLabelLocks + 1, labelChanges: []string{"1"}}
	s.sendLabelChanges()
	if len(s.labelChanges) != 1 || len(s.wake) != 1 {
		t.Error("the change was not left to keepAliveLoop")
	}
}

// Other versions read these names: see docs/internals/format.md.
func TestLabelBit_Format(t *testing.T) {
	if got, want := labelBit(lockName("", "sku:42"), 11), "interlock-label/b5d1f24f90b0c64608f2/11/"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
