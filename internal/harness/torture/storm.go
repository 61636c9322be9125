package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

const (
	calmBeyond = 4 * time.Second        // how long a calm lasts after the recovery
	standstill = 300 * time.Millisecond // a pause of the machine from which on it counts as a fault
	lastWords  = 20 * time.Second       // how long a client may take to begin, and to end when it is told to
)

// storm is a torture under way.
type storm struct {
	Options
	guarantees lock.Guarantees
	prefix     string
	address    address
	places     []*process // set by spawn only, under mu
	faults     sync.WaitGroup

	mu      sync.Mutex
	rand    *rand.Rand // of the faults
	history history
	words   []string // what clients said while they could not open the store
	failed  error    // why nothing can be judged
}

// process is a client, as the parent sees it.
type process struct {
	*child.Process
	name    string
	place   int
	proxies []*faultproxy.Proxy
	ready   chan struct{} // closed when it has opened the store

	busy   sync.Mutex // held during a fault of this client
	open   map[int64]*hold
	writes sync.RWMutex // held for reading during a write to a number, and for writing to delay all writes
}

func newStorm(o Options, g lock.Guarantees) *storm {
	s := &storm{
		Options: o, guarantees: g, address: addressOf(o.URL), rand: rand.New(rand.NewPCG(o.Seed, 0)),
		prefix:  newPrefix("torture/"),
		history: history{deaths: o.Only != "", recovery: o.TTL + time.Second + o.Outlives, numbers: map[string]*number{}},
	}
	if o.Only == Leaders {
		s.history.recovery += stopWithin
	}
	s.places = make([]*process, clients)
	if o.oneProcess {
		s.places = s.places[:1]
	}
	return s
}

// run alternates between faults and a calm in which all clients should recover.
func (s *storm) run(ctx context.Context) error {
	quit := make(chan struct{})
	go s.watchMachine(quit)
	for i := range s.places {
		s.spawn(i, 0)
	}
	s.awaitReady(ctx)
	s.mu.Lock()
	s.history.ready = now()
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, s.For)
	defer cancel()
	over := ctx.Done()
	for ctx.Err() == nil && s.err() == nil {
		if s.peaceful {
			<-over
			break
		}
		if s.Only != "" {
			if pause(time.Duration(s.below(int(time.Second))), over) {
				s.strikeHolder()
			}
			continue
		}
		for range 3 + s.below(8) {
			if pause(time.Duration(s.below(int(time.Second))), over) {
				s.fault()
			}
		}
		s.faults.Wait()
		pause(s.history.recovery+calmBeyond, over)
	}
	s.faults.Wait()
	close(quit)
	s.mu.Lock()
	s.history.until = now()
	s.mu.Unlock()
	s.end()
	return s.err()
}

// awaitReady waits until the first clients have opened the store, which takes a while on
// a busy machine.
func (s *storm) awaitReady(ctx context.Context) {
	late := time.After(lastWords)
	for _, c := range s.places {
		if c == nil { // it could not be started
			return
		}
		select {
		case <-c.ready:
		case <-c.Ended(): // it has ended
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}

func (s *storm) below(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rand.IntN(n)
}

func (s *storm) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

func (s *storm) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = errors.Join(s.failed, err)
}

// pause reports whether there is time left after d.
func pause(d time.Duration, over <-chan struct{}) bool {
	select {
	case <-time.After(d):
		return true
	case <-over:
		return false
	}
}

// watchMachine records a fault when host stalled for a while.
func (s *storm) watchMachine(quit <-chan struct{}) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for last := now(); ; {
		select {
		case <-quit:
			return
		case <-tick.C:
		}
		t := now()
		if t-last > standstill {
			s.note(fault{from: last, to: t, what: "host stalled", kind: "standstill"})
		}
		last = t
	}
}

func (s *storm) note(f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.history.faults = append(s.history.faults, f)
}

// spawn starts a client in the given place.
func (s *storm) spawn(place int, seed uint64) {
	c := &process{name: fmt.Sprintf("c%d", place), place: place, ready: make(chan struct{}), open: map[int64]*hold{}}
	if seed != 0 {
		c.name += fmt.Sprintf("-%04x", seed&0xffff)
	}
	url, proxies, err := s.address.through()
	if err != nil {
		s.fail(err)
		return
	}
	c.proxies = proxies
	if c.Process, err = start(func(e event) { s.hear(c, e) }); err != nil {
		s.fail(fmt.Errorf("start a client: %w", err))
		return
	}
	does := part{URL: url, Lockers: 1, Callers: perClient, Prefix: s.prefix, TTL: s.TTL, Seed: s.Seed ^ seed ^ uint64(place)<<32, Only: s.Only}
	if s.oneProcess {
		does.Lockers = clients
	}
	_ = c.Tell(does)
	s.mu.Lock()
	s.places[place] = c
	s.mu.Unlock()
}

// kill ends a client as a crash does.
func (s *storm) kill(c *process) {
	c.Kill()
	s.bury(c)
}

// bury notes that a client has ended.
func (s *storm) bury(c *process) {
	t := now()
	s.mu.Lock()
	if text := c.BrokeDown(); text != "" {
		s.history.broken = append(s.history.broken, Violation{at: t, What: c.name + " crashed: " + text})
	}
	for _, a := range c.open {
		if a.over == 0 {
			a.over, a.err = t, "killed"
		}
	}
	s.mu.Unlock()
	// Close the proxies later: after a power cut, the servers do not notice the end at
	// once.
	time.AfterFunc(2*s.TTL, func() {
		for _, p := range c.proxies {
			p.Close()
		}
	})
}

// end tells all clients to end, and waits for that.
func (s *storm) end() {
	for _, c := range s.places {
		if c != nil {
			_ = c.Tell(answer{Caller: -1})
		}
	}
	late := time.After(lastWords)
	for _, c := range s.places {
		if c == nil {
			continue
		}
		select {
		case <-c.Ended():
			s.bury(c)
		case <-late:
			s.mu.Lock()
			s.history.broken = append(s.history.broken, Violation{at: now(), What: fmt.Sprintf("%s did not shut down within %v: a call is stuck", c.name, lastWords)})
			s.mu.Unlock()
			s.kill(c)
		}
	}
}

// hear records an event of a client.
func (s *storm) hear(c *process, e event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	caller := c.place*perClient + e.Caller
	switch e.Kind {
	case "open":
		close(c.ready)
		return
	case "size":
		if c.place == 0 && s.Only == "" { // else it may be killed
			s.history.sizes = append(s.history.sizes, size{at: e.At, goroutines: int(e.ID), bytes: int(e.Value)})
		}
		return
	case "closed":
		s.words = append(s.words[:min(len(s.words), 20)], c.name+": "+e.Err)
		return
	case "broken":
		s.history.broken = append(s.history.broken, Violation{at: e.At, What: c.name + ": " + e.Err})
		return
	case "read", "write":
		go s.serve(c, e)
		return
	case "added":
		s.history.additions = append(s.history.additions, &addition{client: c.name, caller: caller, name: e.Name, from: e.At, to: e.Until, value: e.Value, token: e.Token})
		return
	case "want":
		a := &hold{client: c.name, caller: caller, id: e.ID, name: e.Name, others: e.Others, want: e.At}
		c.open[e.ID] = a
		s.history.holds = append(s.history.holds, a)
		return
	}
	a := c.open[e.ID]
	switch e.Kind {
	case "got":
		a.got, a.trust, a.token, a.slot = e.At, e.At, e.Token, e.Slot
	case "trust":
		a.trust = e.At
	case "freed", "lost", "quit":
		if a.how == "" {
			a.how, a.err = e.Kind, e.Err
		}
		a.over = e.At
		if e.Kind != "lost" {
			delete(c.open, e.ID)
		}
	}
}

// serve answers a read or a write of a number.
func (s *storm) serve(c *process, e event) {
	time.Sleep(time.Duration(s.below(int(3 * time.Millisecond))))
	if e.Kind == "write" {
		c.writes.RLock()
		defer c.writes.RUnlock()
	}
	s.mu.Lock()
	n := s.history.numbers[e.Name]
	if n == nil {
		n = new(number)
		s.history.numbers[e.Name] = n
	}
	a := n.serve(e)
	s.mu.Unlock()
	_ = c.Tell(a) // fails if the client is dead
}
