package leader_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/leader"
)

const (
	evenWithin  = 5 * time.Second
	newFor      = 5 * time.Minute                 // a process that dies sooner pauses hand-overs
	expiryLimit = lock.DefaultTTL + 5*time.Second // with the grace period
)

// group is processes that call Spread on one store. It checks exclusion and tokens.
type group struct {
	t     *testing.T
	store *memstore.Store
	opts  []leader.Option
	// work replaces the wait for ctx, and open the opening of a Locker.
	work func(ctx context.Context, m *member, name string) error
	open func(m *member) lock.Locker

	mu      sync.Mutex
	members []*member // the live ones
	leaders map[string]*member
	tokens  map[string]lock.Token
	terms   int
	starts  map[string]int // terms by name
	log     bytes.Buffer
}

// member is one process, and its connection to the store.
type member struct {
	*memstore.Store
	cut     atomic.Bool
	refused atomic.Bool  // its reads
	claims  atomic.Int64 // with reads
	locker  lock.Locker
	lists   chan []string
	cancel  context.CancelFunc
}

func (m *member) Do(ctx context.Context, claims []*driver.Claim) {
	m.claims.Add(int64(len(claims)))
	time.Sleep(time.Millisecond)
	if !m.cut.Load() {
		m.Store.Do(ctx, claims)
		return
	}
	for _, c := range claims {
		c.Answer = driver.Answer{Err: driver.ErrUnavailable}
	}
}

func (m *member) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	m.claims.Add(1)
	if m.cut.Load() {
		return nil, driver.ErrUnavailable
	}
	if m.refused.Load() {
		return nil, lock.ErrRefused
	}
	return m.Store.Inspect(ctx, name)
}

func shards(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint("shard-", i)
	}
	return names
}

func newGroup(t *testing.T) *group {
	t.Cleanup(func() { time.Sleep(time.Second) }) // for requests that are under way when Close gives up
	g := &group{t: t, store: memstore.New(), leaders: map[string]*member{}, tokens: map[string]lock.Token{}, starts: map[string]int{}}
	g.work = func(ctx context.Context, _ *member, _ string) error {
		<-ctx.Done()
		time.Sleep(50 * time.Millisecond)
		return ctx.Err()
	}
	g.open = func(m *member) lock.Locker { return open(t, m, lock.Logger(slog.New(slog.NewTextHandler(g, nil)))) }
	return g
}

func (g *group) Write(p []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.log.Write(p)
}

func (g *group) logged(text string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return strings.Count(g.log.String(), text)
}

func (g *group) join(names []string) *member {
	ctx, cancel := context.WithCancel(g.t.Context())
	m := &member{Store: g.store, cancel: cancel, lists: make(chan []string)}
	m.locker = g.open(m)
	g.members = append(g.members, m)
	var running sync.WaitGroup
	g.t.Cleanup(running.Wait)
	running.Go(func() {
		err := leader.Spread(ctx, m.locker, "shards", names, func(ctx context.Context, name string, term leader.Term) error {
			g.begin(m, name, term)
			defer g.end(m, name)
			return g.work(ctx, m, name)
		}, append(slices.Clip(g.opts), leader.NamesFrom(m.lists))...)
		if left := g.namesOf(m); err != nil || len(left) > 0 {
			g.t.Errorf("Spread returned %v, with work on %v", err, left)
		}
	})
	return m
}

// start has n processes join, a little apart, and waits for even shares.
func (g *group) start(n int, names []string) {
	g.t.Helper()
	for range n {
		time.Sleep(230 * time.Millisecond)
		g.join(names)
	}
	g.expectEven("the start", evenWithin, len(names), len(names))
}

func (g *group) begin(m *member, name string, term leader.Term) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leaders[name] != nil {
		g.t.Errorf("two calls work on %s", name)
	}
	if term.Token <= g.tokens[name] {
		g.t.Errorf("%s has token %d after %d", name, term.Token, g.tokens[name])
	}
	g.leaders[name], g.tokens[name] = m, term.Token
	g.terms++
	g.starts[name]++
}

func (g *group) end(m *member, name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leaders[name] == m {
		delete(g.leaders, name)
	}
}

// leave ends a process, and returns how many names it had. If it is cut off, that is a kill.
func (g *group) leave(m *member) int {
	had := len(g.namesOf(m))
	g.members = slices.DeleteFunc(g.members, func(other *member) bool { return other == m })
	m.cancel()
	return had
}

func (g *group) kill(m *member) int {
	m.cut.Store(true)
	return g.leave(m)
}

// restarts counts the terms of names, apart from the first of each.
func (g *group) restarts(names []string) (n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, name := range names {
		n += max(0, g.starts[name]-1)
	}
	return n
}

func (g *group) assignment() map[string]*member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.leaders)
}

func (g *group) namesOf(m *member) []string {
	all := g.assignment()
	maps.DeleteFunc(all, func(_ string, other *member) bool { return other != m })
	return slices.Sorted(maps.Keys(all))
}

// newTerms returns how many terms have begun since its last call.
func (g *group) newTerms() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := g.terms
	g.terms = 0
	return n
}

func (g *group) shares() (shares []int, sum int) {
	for _, m := range g.members {
		n := len(g.namesOf(m))
		shares, sum = append(shares, n), sum+n
	}
	return shares, sum
}

// expectEven checks the shares after d, and the new terms unless terms is negative.
func (g *group) expectEven(event string, d time.Duration, names, terms int) {
	g.t.Helper()
	time.Sleep(d)
	if shares, sum := g.shares(); sum != names || slices.Max(shares)-slices.Min(shares) > 1 {
		g.t.Fatalf("%v after %s, the shares of %d names are %v", d, event, names, shares)
	}
	if got := g.newTerms(); terms >= 0 && got != terms {
		g.t.Errorf("%s began %d terms, want %d", event, got, terms)
	}
}

// expectShortGaps watches names for d. Each may be offered a few times to processes that do not list it.
func (g *group) expectShortGaps(names []string, d time.Duration) {
	g.t.Helper()
	const interval = 100 * time.Millisecond
	gap, total := make([]time.Duration, len(names)), make([]time.Duration, len(names))
	for range d / interval {
		time.Sleep(interval)
		leaders := g.assignment()
		for i, name := range names {
			if leaders[name] != nil {
				gap[i] = 0
			} else if gap[i], total[i] = gap[i]+interval, total[i]+interval; gap[i] > evenWithin || total[i] > 3*evenWithin {
				g.t.Fatalf("%s has had no leader for %v, and for %v in all", name, gap[i], total[i])
			}
		}
	}
}
