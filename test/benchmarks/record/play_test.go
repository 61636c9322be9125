package record

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// place is where a library finds its store.
type place struct {
	addrs    []string
	database string // of Postgres
	postgres *testserver.Postgres
}

// cell is one scenario with one library.
type cell struct {
	t     *testing.T
	store *store
	place place
	lib   library
	began time.Time

	polled bool // holders ask the store about their locks

	mu     sync.Mutex
	over   bool // nothing more may be logged
	steps  []step
	trusts []*trust
}

// play has a library go through a scenario. A step that cannot go on panics with an
// outcome.
func play(t *testing.T, s *store, at place, l library, sc scenario) (o outcome) {
	c := &cell{t: t, store: s, place: at, lib: l, began: time.Now()}
	defer func() {
		c.mu.Lock()
		c.over = true
		c.mu.Unlock()
		if r := recover(); r != nil {
			early, ok := r.(outcome)
			if !ok {
				panic(r)
			}
			o = early
		}
		if o.Word == "breaks" && slices.Contains(l.says, sc.name) {
			o.Word = "differs"
		}
	}()
	o = sc.play(c)
	if *update && sc.picture != "" && l.name == interlock {
		c.draw(t, "../../../docs/pictures/"+sc.name+".svg", sc.picture)
	}
	return o
}

// name is that of the cell's lock, which nobody else uses.
func (c *cell) name() string {
	return strings.ReplaceAll(strings.TrimPrefix(c.t.Name(), "TestRecord/"), "/", "-")
}

// say tells who reads along what has happened.
func (c *cell) say(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.over { // calls that were left behind go on
		s := step{time.Since(c.began), fmt.Sprintf(format, args...)}
		c.steps = append(c.steps, s)
		c.t.Logf("%6.3f s  %s", s.at.Seconds(), s.text)
	}
}

const (
	short = 2 * time.Second  // a TTL that runs out
	long  = 30 * time.Second // one that outlasts every scenario
	slack = 3 * time.Second  // how long an answer may take that has nothing to wait for
)

// user is a process that uses the library, behind a network of its own.
type user struct {
	c       *cell
	name    string
	client  client
	proxies []*faultproxy.Proxy
}

// user opens a client whose locks live for ttl, and has it do its first work, so that a
// fault comes later than that.
func (c *cell) user(name string, ttl time.Duration) *user {
	u, err := c.open(name, ttl)
	if err != nil {
		c.t.Fatalf("open a client: %v", err)
	}
	h, err := u.client.take(expect.Context(c.t), "warm-up-"+rand.Text())
	if err == nil {
		err = h.release(c.t.Context())
	}
	if err != nil {
		c.t.Fatalf("take a lock that nobody has: %v", err)
	}
	return u
}

// open does not wait until it works.

func (c *cell) open(name string, ttl time.Duration) (*user, error) {
	u := &user{c: c, name: name}
	at := place{database: c.place.database}
	for _, server := range c.place.addrs {
		p, err := faultproxy.New(server)
		if err != nil {
			return nil, err
		}
		c.t.Cleanup(p.Close)
		u.proxies, at.addrs = append(u.proxies, p), append(at.addrs, p.Addr())
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), 20*time.Second)
	defer cancel()
	var err error
	if u.client, err = c.lib.open(ctx, at, ttl); err != nil {
		return nil, err
	}
	c.t.Cleanup(func() {
		u.network(faultproxy.Pass)
		u.close()
	})
	return u, nil
}

func (u *user) close() {
	_ = bounded(slack, func() error { u.client.close(); return nil })
}

func (u *user) network(m faultproxy.Mode) {
	for _, p := range u.proxies {
		p.SetMode(m)
	}
}

// silence has nothing pass between the client and the servers.
func (u *user) silence() {
	u.network(faultproxy.Blackhole)
	u.c.say("%s's connections fall silent", u.name)
}

// restore ends every fault of the network.
func (u *user) restore() {
	u.network(faultproxy.Pass)
	u.c.say("%s's network is well again", u.name)
}

var errNotBack = errors.New("the call has not returned")

// bounded calls f, and does not wait for it for longer than atMost.
func bounded(atMost time.Duration, f func() error) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if r := recover(); r != nil {
				done <- fmt.Errorf("panic: %v", r)
			}
		}()
		done <- f()
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(atMost):
		return errNotBack
	}
}

// take waits for the cell's lock for at most that long.
func (u *user) take(within time.Duration) (hold, error) { return u.takeNamed(u.c.name(), within) }

// takeNamed has the ctx go on after the lock was given, since some hold it no longer.
func (u *user) takeNamed(name string, within time.Duration) (hold, error) {
	ctx, cancel := context.WithCancel(u.c.t.Context())
	timer := time.AfterFunc(within, cancel)
	h, err := u.takeUnder(ctx, name, within+slack)
	if err == nil && !timer.Stop() {
		err = context.Canceled // in the same moment
	}
	return h, err
}

// takeUnder leaves a call behind that does not come back in time.
func (u *user) takeUnder(ctx context.Context, name string, atMost time.Duration) (hold, error) {
	began := time.Now()
	var h hold
	got := make(chan hold, 1)
	err := bounded(atMost, func() error {
		h, err := u.client.take(ctx, name)
		got <- h
		return err
	})
	if err != nil {
		u.c.say("%s does not get the lock within %s: %v", u.name, about(time.Since(began)), err)
		return nil, err
	}
	h = <-got
	u.c.say("%s has the lock after %s", u.name, about(time.Since(began)))
	return h, nil
}

// have takes a lock that is free.
func (u *user) have() hold {
	h, err := u.take(10 * time.Second)
	if err != nil {
		panic(breaks("a free lock is not given"))
	}
	return h
}

func (u *user) release(ctx context.Context, h hold) error {
	err := bounded(slack, func() error { return h.release(ctx) })
	u.c.say("%s releases: %v", u.name, err)
	return err
}

// free sees whether another has the lock soon that nobody has.
func (u *user) free() outcome {
	if _, err := u.take(2 * slack); err != nil {
		return breaks("not within " + about(2*slack))
	}
	return holds("yes")
}

// trust is a holder who looks at its lock all the time.
type trust struct {
	who   string
	since time.Time
	over  chan struct{}

	mu   sync.Mutex
	last time.Time // when it was told "yours" for the last time
}

// watch has the holder look at its lock until it is told that this is not its own.
func (u *user) watch(h hold) *trust {
	now := time.Now()
	tr := &trust{who: u.name, since: now, last: now, over: make(chan struct{})}
	u.c.mu.Lock()
	u.c.trusts = append(u.c.trusts, tr)
	u.c.mu.Unlock()
	go func() {
		defer close(tr.over)
		for u.c.t.Context().Err() == nil {
			asked := time.Now()
			if !u.c.stillHeld(h) {
				u.c.say("%s is told that the lock is lost", u.name)
				return
			}
			tr.mu.Lock()
			tr.last = asked
			tr.mu.Unlock()
			time.Sleep(5 * time.Millisecond)
		}
	}()
	return tr
}

// until is when the holder was told "yours" for the last time, and whether it knows
// better since. It waits for that for at most so long.
func (tr *trust) until(atMost time.Duration) (last time.Time, told bool) {
	told = bounded(atMost, func() error { <-tr.over; return nil }) == nil
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.last, told
}

// knows tells whether the holder has been told, or is within a moment.
func (tr *trust) knows() bool {
	_, told := tr.until(time.Second / 4)
	return told
}

// overlap compares when the next had the lock with when the holder last thought to
// have it.
func (tr *trust) overlap(granted time.Time) outcome {
	last, told := tr.until(4 * short)
	switch both := last.Sub(granted); {
	case !told:
		return breaks("never")
	case both > 0:
		return breaks("too late, two holders", "for "+about(both))
	default:
		return holds("yes")
	}
}

// about is a time as people say it.
func about(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return strings.Replace(fmt.Sprintf("%.1f s", d.Seconds()), ".0", "", 1)
}
