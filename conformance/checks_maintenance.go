package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var named = []string{needMaintenance, needNetwork, needChildren, needHostName}

var maintenanceChecks = []check{
	{
		Name: "moved-name-leaves-running-server", needs: append([]string{needLong}, named...),
		Rule: "A client follows a host name within 15 s, even if the old address keeps answering.",
		run:  movedNameLeavesRunningServer,
	},
	{
		Name: "silent-address", needs: named,
		Rule: "If one address of a host name falls silent, a client goes on with another, and keeps its locks.",
		run:  silentAddress,
	},
	{
		Name: "dns-outage", needs: named,
		Rule: "While DNS fails, a client reconnects to the last known address, and keeps its locks.",
		run:  dnsOutage,
	},
	{
		Name: "moved-name", needs: named,
		Rule: "If a host name moves and the old address goes down, a client follows the name, and keeps its locks.",
		run:  movedName,
	},
	{
		Name: "no-new-connections", needs: []string{needMaintenance, needNetwork},
		Rule: "While the server accepts no new connections, a holder renews and releases its lock on those that are open.",
		run:  noNewConnections,
	},
	{
		Name: "outage-is-not-refusal", needs: named,
		Rule: "However connections fail, the error is not ErrRefused: a standby keeps waiting, and takes over when the store is back.",
		run:  outageIsNotRefusal,
	},
}

const (
	// followBound is how long a client may take to follow a host name.
	followBound = 15 * time.Second
	// failoverTTL leaves time to find that a connection is silent, and for a new one.
	failoverTTL = 12 * time.Second
)

// witness is a child with a lock that must outlive a fault of its connection.
type witness struct {
	*process
	ttl  time.Duration
	held string // "" if a lock of this store ends with its connection
}

func (s *site) witness(ttl time.Duration) *witness {
	w := &witness{process: s.child(), ttl: s.t.ttl(ttl)}
	w.mustLock("nothing has happened yet")
	if s.t.has(needRejoin) {
		w.held = s.t.name()
		w.take("held", w.held, w.ttl)
	}
	return w
}

// mustLock takes a new lock and frees it. A Release may find a dead connection that Acquire
// did not use, and then goes on in the background.
func (w *witness) mustLock(why string) {
	if _, err := w.do(order{Op: "take", As: "new", Name: w.t.name(), TTL: w.ttl, Wait: true, Within: followBound}); err != nil {
		w.t.fail("no new lock within %v, although %s: %w", followBound, why, markTimeout(err))
	}
	if _, err := w.do(order{Op: "release", As: "new"}); err != nil && !errors.Is(err, lock.ErrUnavailable) {
		w.t.fail("releasing a new lock, when %s: %w", why, err)
	}
}

// mustHaveKept waits until the store confirms the held lock.
func (w *witness) mustHaveKept(fault string) {
	if w.held == "" {
		return
	}
	var err error
	w.t.until("a renewal after "+fault, w.ttl+soon, func() bool {
		_, err = w.do(order{Op: "confirm", As: "held"})
		return !errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, lock.ErrLost)
	})
	if err != nil {
		w.t.must(timingf("a lock with a TTL of %v was lost by %s: %w", w.ttl, fault, err))
	}
	w.t.open().mustBeHeld(w.held, "its holder has survived "+fault)
}

func dnsOutage(_ context.Context, t *tester) error {
	s := t.site(firstIP)
	w := s.witness(failoverTTL)
	for _, fault := range []func(){
		func() { s.dns.Fail(hostName) },
		func() { s.dns.Set(hostName) }, // no addresses
		func() { s.dns.Delay(hostName, time.Hour) },
	} {
		fault()
		s.first.Cut()
		t.pause(200 * time.Millisecond) // so that the reset does not hit the new lock
		w.mustLock("only DNS fails, and the server is where it was")
		w.mustHaveKept("a DNS outage with a connection reset")
	}
	return nil
}

func movedName(_ context.Context, t *tester) error {
	s := t.site(firstIP)
	w := s.witness(followBound + failoverTTL)
	s.dns.Set(hostName, secondIP)
	s.first.Close()
	t.pause(200 * time.Millisecond)
	w.mustLock("the server is at the name's new address")
	w.mustHaveKept("the move of a host name")
	return nil
}

func movedNameLeavesRunningServer(_ context.Context, t *tester) error {
	s := t.site(firstIP)
	w := s.witness(failoverTTL)
	s.dns.Set(hostName, secondIP)
	t.pause(followBound)
	before := s.second.Requests()
	if w.held == "" { // a session cannot move, so it may stay if the new address has the same server
		before = 0
	}
	w.mustLock("the server is at both addresses")
	if s.second.Requests() == before {
		return timingf("%v after a host name moved, the client still uses the old address for new locks", followBound)
	}
	w.mustHaveKept("the move of a host name")
	return nil
}

func silentAddress(_ context.Context, t *tester) error {
	s := t.site(firstIP, secondIP)
	w := s.witness(failoverTTL)
	inUse := s.first
	if s.second.Requests() > s.first.Requests() {
		inUse = s.second
	}
	inUse.SetMode(faultproxy.Blackhole)
	w.mustLock("the name's other address answers")
	w.mustHaveKept("the silence of one of two addresses")
	return nil
}

func noNewConnections(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a, b := t.openVia(p), t.open()
	ttl := t.ttl(3 * time.Second)
	h := a.take(name, lock.TTL(ttl))
	p.SetMode(faultproxy.Refuse)
	t.note("a lock to be kept without new connections")
	select {
	case <-h.Context().Done():
		return fmt.Errorf("a lock was lost, although its connections were not touched: %w", markTimeout(context.Cause(h.Context())))
	case <-time.After(ttl * time.Duration(t.count(3, 50)) / 2): // a long run outlasts a lifetime of a minute
	case <-ctx.Done():
	}
	b.mustBeHeldBy(h, "its holder's connections are open")
	a.free(h)
	b.mustBeFree(name, soon, "its holder has released it")
	return nil
}

func outageIsNotRefusal(_ context.Context, t *tester) error {
	s, name := t.site(firstIP), t.name()
	standby, holder := s.child(), t.open()
	h := holder.take(name, lock.TTL(t.ttl(30*time.Second)))
	standby.send(order{Op: "take", Name: name, TTL: t.ttl(4 * time.Second), Wait: true, Within: defaultBound})
	t.pause(500 * time.Millisecond)

	const each = 1200 * time.Millisecond // Acquire tries at least once a second
	s.first.SetMode(faultproxy.Reset)
	s.first.Cut()
	t.pause(each)
	s.first.Close()
	t.pause(each)
	stop := s.hangUp()
	t.pause(each)
	stop()

	holder.free(h)
	s.listen(firstIP)
	if _, err := standby.answer(2*opBound, "a standby to take over after an outage"); err != nil {
		return fmt.Errorf("a standby did not get the lock after connections were reset, refused and closed: %w", markTimeout(err))
	}
	return nil
}
