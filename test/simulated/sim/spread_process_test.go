package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
)

// closeDelay is how long a Locker stays open after Spread, since Close would free what that has left.
const closeDelay = 4 * time.Second

// process is one call of leader.Spread, with a Locker of its own.
type process struct {
	g      *spreadGroup
	name   string
	list   []string // belongs to the goroutine of runSpread
	lists  chan []string
	size   int // of its first list
	locker lock.Locker
	cancel context.CancelFunc

	failsUntil time.Time // the end of its latest failures; belongs to the goroutine of runSpread

	cut                    partition
	paused                 partition // also delays replies, whatever the ctx; the library's timers go on
	refused, failing, slow condition
	dead, closed           atomic.Bool
	requests               atomic.Int64
}

// condition is a fault that ends by itself. Only one goroutine calls begin.
type condition struct{ until atomic.Int64 }

func (c *condition) begin(d time.Duration) {
	c.until.Store(time.Now().Add(max(d, c.left())).UnixNano())
}

func (c *condition) left() time.Duration { return time.Until(time.Unix(0, c.until.Load())) }

func (g *spreadGroup) open(s driver.Store) lock.Locker {
	l, err := lock.New(s, lock.Logger(slog.New(slog.DiscardHandler)))
	expect.OK(g.t, err)
	return l
}

func (g *spreadGroup) join() *process {
	g.started++
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{g: g, name: fmt.Sprint("p", g.started), list: g.list, lists: make(chan []string, 1), size: len(g.list), cancel: cancel}
	p.locker = g.open(p.wrap(g.store(g.started, &p.cut)))
	g.live = append(g.live, p)
	g.note("%s joins with %s", p.name, describeList(p.list))
	if g.w.flaw == "a join ends all terms" {
		for _, t := range g.terms.current() {
			t.fail()
		}
	}
	first := p.list
	g.exited.Go(func() { p.run(ctx, first) })
	return p
}

func describeList(names []string) string {
	if len(names) == 0 {
		return "no names"
	}
	return names[0] + " to " + names[len(names)-1]
}

func (p *process) run(ctx context.Context, names []string) {
	g := p.g
	opts := []leader.Option{leader.NamesFrom(p.lists), leader.StopWithin(g.stopWithin), leader.LockOptions(lock.TTL(g.ttl), lock.Owner(p.name))}
	if g.mayOverlap {
		opts = append(opts, leader.MayOverlap())
	}
	if g.w.flaw == "terms end after half a minute" {
		opts = append(opts, leader.LockOptions(lock.MaxHold(30*time.Second)))
	}
	err := leader.Spread(ctx, p.locker, groupName, names, p.work, opts...)
	expected := err == nil && ctx.Err() != nil || errors.Is(err, lock.ErrClosed) && p.closed.Load()
	if !expected {
		g.w.broke(RuleTrue, "", "Spread of %s returned %v", p.name, err)
	}
	g.terms.expectEnded(p)
	time.Sleep(closeDelay)
	_ = p.locker.Close() // it fails under faults
}

func (p *process) work(ctx context.Context, name string, given leader.Term) error {
	w := p.g.w
	h, _ := lock.FromContext(ctx)
	working, fail := context.WithCancel(ctx)
	defer fail()
	t := &term{p: p, name: name, token: given.Token, began: time.Now(), h: h, ctx: working, fail: fail}
	p.g.terms.begin(t)
	defer p.g.terms.end(t)
	if p.failing.left() > 0 {
		sleep(working, w.upTo(300*time.Millisecond))
	} else {
		<-working.Done()
	}
	if ctx.Err() == nil {
		return lock.ErrRefused // which ends Spread only if the store says it
	}
	if w.flaw == "a lock is released when its ctx ends" {
		_ = h.Release(ctx)
	}
	time.Sleep(w.upTo(50 * time.Millisecond))
	if p.slow.left() > 0 && w.upTo(2) == 0 {
		p.ignoreStop(h)
	}
	return ctx.Err()
}

// ignoreStop works on while the process is slow, but not so long that Spread would panic.
func (p *process) ignoreStop(h *lock.Handle) {
	if p.g.mayOverlap {
		time.Sleep(p.slow.left())
		return
	}
	sleep(h.Context(), p.slow.left())
	time.Sleep(min(p.slow.left(), p.g.stopWithin*9/10))
}

// processStore adds the faults of one process to those of the world.
type processStore struct {
	driver.Store
	driver.Inspector
	p *process
}

func (p *process) wrap(store driver.Store) driver.Store {
	s := processStore{store, store.(driver.Inspector), p}
	if limited, ok := store.(contract.Limited); ok {
		return struct {
			processStore
			contract.Limited
		}{s, limited}
	}
	return s
}

// send calls request, unless the process cannot reach the store.
func (s processStore) send(count int, request func()) bool {
	p := s.p
	p.requests.Add(int64(count))
	p.paused.delay(p.g.w)
	if p.dead.Load() || p.refused.left() > 0 {
		time.Sleep(time.Millisecond)
		return false
	}
	request()
	p.paused.delay(p.g.w)
	return true
}

func (s processStore) Do(ctx context.Context, claims []*driver.Claim) {
	g := s.p.g
	if c := claims[0]; g.w.flaw == "the group's lock is not freed" && c.Op == driver.Free && c.Name == groupName+"/members" {
		c.Answer, claims = driver.Answer{State: driver.Gone}, claims[1:]
	}
	sent := s.send(len(claims), func() { s.Store.Do(ctx, claims) })
	for _, c := range claims {
		g.claimed.LoadOrStore(c.Name, nil)
		switch {
		case !sent:
			c.Answer = driver.Answer{Err: driver.ErrUnavailable}
		case g.w.flaw == "all terms have one token", g.w.flaw == "a writer lets readers in":
			c.Token = 1
		case g.w.flaw == "one name is always held" && c.Name == "shard-0":
			c.Answer = driver.Answer{State: driver.Held}
		}
	}
}

func (s processStore) Inspect(ctx context.Context, name string) (entries []driver.Entry, err error) {
	flaw, count := s.p.g.w.flaw, 1
	if flaw == "a read is repeated for each name" {
		count = s.p.size
	}
	if !s.send(count, func() { entries, err = s.Inspector.Inspect(ctx, name) }) {
		return nil, driver.ErrUnavailable
	}
	if flaw == "a process counts only itself" {
		entries = entries[:min(1, len(entries))]
	}
	return entries, err
}
