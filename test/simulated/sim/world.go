package sim

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
)

// World is what a seed makes: servers, clients with their callers, the network
// between them, and what goes wrong.
type World struct {
	seed    uint64
	o       Options
	redlock bool
	counts  bool          // the store gives tokens
	shares  bool          // callers want locks that several may hold, too
	latency time.Duration // of the network, one way
	pace    time.Duration // of the callers: in a busy world each hides what another suffers
	names   []string
	servers []*server
	history history
	jobs    jobs
	began   time.Time
	over    context.Context
	end     context.CancelFunc
	callers sync.WaitGroup
	skewed  atomic.Bool // a server's clock has jumped
	ahead   atomic.Bool // tokens may be further ahead of the time than a quarantine lasts
	wiped   atomic.Bool // a server has lost its data

	mu      sync.Mutex
	clients []*client
	calls   []*call // that may still matter
	tokens  map[string]lock.Token
	failure *Failure
	grants  int
}

// Failure is a rule that was broken.
type Failure struct {
	Seed    uint64
	Rule    Rule
	Text    string
	History string
}

func (f *Failure) Error() string {
	return fmt.Sprintf("seed %d: %s\n%s\n\nwhat happened, with the seconds of virtual time:\n%s", f.Seed, f.Rule, f.Text, f.History)
}

// Result is what came of a world.
type Result struct {
	Failure *Failure // nil: every rule was kept
	Grants  int
	Virtual time.Duration
}

// Run makes the world of a seed and lets it live until a rule is broken or its
// time is over. Two must not run at once: go-redis keeps timers for all clients
// of a process.
func Run(t *testing.T, seed uint64, o Options) Result { return runScript(t, seed, o, (*World).run) }

// runScript is Run with a script in place of the random callers and faults.
func runScript(t *testing.T, seed uint64, o Options, script func(*World)) Result {
	// go-redis keeps timers in a sync.Pool, and a timer of one bubble must not be
	// used in the next: two collections empty it.
	runtime.GC()
	runtime.GC()
	var r Result
	alone(t, seed, func(*testing.T) {
		w := newWorld(seed, o)
		w.start()
		script(w)
		w.stop()
		r = Result{w.failure, w.grants, time.Since(w.began)}
	})
	return r
}

// random is a source for one actor, so that what one does leaves the others'
// choices as they are.
func (w *World) random(who string, n int) *rand.Rand {
	h := fnv.New64a()
	fmt.Fprint(h, who, n)
	return rand.New(rand.NewPCG(w.seed, h.Sum64()))
}

func newWorld(seed uint64, o Options) *World {
	w := &World{seed: seed, o: o, began: time.Now(), tokens: make(map[string]lock.Token)}
	w.history = history{began: w.began, labels: make(map[string]string), unsure: make(map[string]int)}
	w.jobs = jobs{history: &w.history, fail: w.failJob}
	w.over, w.end = context.WithCancel(context.Background())
	r := w.random("world", 0)
	servers := []int{1, 1, 3, 3, 5}[r.IntN(5)]
	if o.Servers > 0 {
		servers = o.Servers
	}
	w.redlock = servers > 1
	w.latency = []time.Duration{200 * time.Microsecond, time.Millisecond, 5 * time.Millisecond}[r.IntN(3)]
	if !w.redlock && r.IntN(5) == 0 {
		w.latency = time.Duration(50+r.IntN(200)) * time.Millisecond
	}
	w.counts = w.random("tokens", 0).IntN(2) == 0
	w.shares = w.random("shares", 0).IntN(2) == 0
	w.pace = 200 * time.Millisecond << r.IntN(7) // up to 13 s
	w.names = []string{"a", "b", "c"}[:1+r.IntN(3)]
	for i := range servers {
		w.servers = append(w.servers, newServer(w, i))
	}
	w.history.note("", "%d servers, %v one way, locks %v, pace %v", servers, w.latency, w.names, w.pace)
	return w
}

func (w *World) quorum() int { return len(w.servers)/2 + 1 }

// advanceCounters sets the counters ahead of the servers' time, which would otherwise hide a
// counter that is not kept.
func (w *World) advanceCounters() {
	w.ahead.Store(true)
	for _, s := range w.servers {
		s.now().Set("interlock:token", strconv.FormatInt(time.Now().Add(24*time.Hour).UnixMicro(), 10))
	}
}

// start returns when the servers grant locks.
func (w *World) start() {
	if w.redlock { // the first start of all: servers have no vote for maxTTL
		c := w.open() // nothing is wrong yet
		_, _ = c.locker.TryAcquire(w.over, "first", lock.Owner(c.name))
		time.Sleep(maxTTL + time.Second)
		c.shut()
	}
}

func (w *World) run() {
	r := w.random("clients", 0)
	if w.redlock && w.counts && w.random("counters", 0).IntN(3) == 0 {
		w.advanceCounters()
	}
	for range 2 + r.IntN(4) {
		w.open().employ(1 + r.IntN(3))
	}
	watched := make(chan struct{})
	still, enough := context.WithCancel(context.Background())
	go func() { defer close(watched); w.watch(still) }()
	defer time.AfterFunc(w.o.For, w.end).Stop()
	w.storm()
	<-w.over.Done()
	// Callers give up, and what they leave has time to go.
	for range 100 {
		if w.broken() == nil {
			time.Sleep(time.Second)
		}
	}
	if left := w.leftovers(); w.broken() == nil && left != "" {
		w.fail(RuleLeft, "", "long after the last caller there is %s", left)
	}
	w.closeClients()
	enough()
	<-watched
}

func (w *World) closeClients() {
	w.mu.Lock()
	clients := slices.Clone(w.clients)
	w.mu.Unlock()
	var all sync.WaitGroup
	for _, c := range clients {
		all.Go(c.shut)
	}
	all.Wait()
	w.callers.Wait()
}

// stop ends the goroutines that are left.
func (w *World) stop() {
	w.end()
	w.closeClients()
	for _, s := range w.servers {
		for _, l := range s.links {
			l.each((*conn).cut)
		}
	}
	synctest.Sleep(3 * time.Second) // go-redis looks once a second whether its client is closed
}

func (w *World) broken() *Failure {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}

// leftovers are the keys that the documentation does not speak of.
func (w *World) leftovers() string {
	var left []string
	for _, s := range w.servers {
		for _, key := range s.now().Keys() {
			if key != "interlock:token" && key != "interlock:~mark" && !strings.HasSuffix(key, "}:void") && !strings.HasSuffix(key, "}:record") {
				left = append(left, s.name+" "+key)
			}
		}
	}
	return strings.Join(left, ", ")
}

// failJob is fail, unless a server has lost its data or its clock has jumped: nothing is
// promised of records and tickets then.
func (w *World) failJob(rule Rule, name, format string, args ...any) {
	if !w.wiped.Load() && !w.skewed.Load() {
		w.fail(rule, name, format, args...)
	}
}

// fail notes the first broken rule, and ends the world.
func (w *World) fail(rule Rule, name, format string, args ...any) {
	if slices.Contains(w.o.Ignored, rule) {
		return
	}
	text := fmt.Sprintf(format, args...)
	w.history.note(name, "BROKEN: %s: %s", rule, text)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failure == nil {
		w.failure = &Failure{w.seed, rule, text, w.history.last(name, w.o.Lines)}
		w.end()
	}
}
