package overload

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

const (
	ms        = time.Millisecond
	roundTrip = 2 * ms // also about what it costs to hand the lock over
	maxCalls  = 12_000 // larger workloads are drawn again
)

// class is one kind of caller.
type class struct {
	load    float64 // its demand, as a share of the capacity
	arrival string  // regular, random or closed
	workers int     // of a closed loop
	work    time.Duration
	varies  bool   // the work takes 0.5 to 1.5 times as long
	givesUp string // see call
	timeout time.Duration
	uneven  bool // each call has 0.5 to 1 times the timeout, as if some was spent upstream
}

// workload is the traffic on one name. Completions count between from and until.
type workload struct {
	seed           uint64
	lockers, slots int
	cart           string // see drawCarts; "" for a single lock
	inTurn         bool   // callers go to the Lockers in turn, not at random
	load           float64
	classes        []class
	stall          time.Duration // of the holder of each slot, after a second
	burst          int           // callers of the first class, after a second
	from, until    time.Duration
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func logUniform(r *rand.Rand, low, high float64) float64 {
	return low * math.Pow(high/low, r.Float64())
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func draw(seed uint64) workload {
	r := rand.New(rand.NewPCG(seed, 0))
	w := workload{seed: seed, lockers: 1 + r.IntN(5), slots: pick(r, 1, 1, 1, 1, 2, 4), inTurn: pick(r, true, false), load: logUniform(r, 0.3, 10)}
	w.classes = make([]class, pick(r, 1, 2, 2, 3, 3))
	for {
		var weights, calls float64
		longest := 500 * ms
		work := logUniform(r, 0.01, 0.1)
		for i := range w.classes {
			c := class{
				load: logUniform(r, 1, 10), arrival: pick(r, "regular", "random", "random", "closed"), workers: int(logUniform(r, 1, 64)),
				work: seconds(work * logUniform(r, 0.5, 2)), varies: pick(r, true, false), timeout: seconds(logUniform(r, 0.02, 10)),
				givesUp: pick(r, "MaxWait", "MaxWait", "MaxWait", "deadline", "deadline", "deadline", "hang-up", "hang-up before MaxWait", "never", "could cancel"),
				uneven:  pick(r, true, false, false),
			}
			if c.givesUp == "never" || c.givesUp == "could cancel" {
				c.timeout = 0
			}
			w.classes[i] = c
			weights += c.load
			longest = max(longest, c.timeout)
		}
		for i := range w.classes {
			c := &w.classes[i]
			c.load *= w.load / weights
			c.workers = max(c.workers, int(math.Ceil(c.load*float64(w.slots))))
			calls += w.rate(*c)
		}
		w.stall = 0
		w.burst = 0
		upset := seconds(longest.Seconds() * logUniform(r, 0.5, 2))
		switch r.IntN(3) {
		case 0:
			w.stall = upset
		case 1:
			w.burst = int(upset) * w.slots / int(w.classes[0].work)
		default:
			upset = 0
		}
		w.from = 2*time.Second + upset + 2*longest
		w.until = w.from + max(10*time.Second, 3*longest)
		if calls*w.until.Seconds() <= maxCalls {
			return w
		}
	}
}

// drawCarts returns the next workload on an exclusive lock. Each of its calls also locks articles
// that no other call wants, before or after the contended one in byte order.
func drawCarts(seed uint64) workload {
	w := draw(seed)
	for w.slots > 1 {
		w = draw(w.seed + 1<<32)
	}
	w.cart = []string{"a%d hot", "hot z%d", "a%d hot y%[1]d z%[1]d"}[seed%3]
	return w
}

// cost is how long a call of the class occupies the lock.
func (w workload) cost(c class) time.Duration {
	if strings.Contains(w.cart, "z") { // the later articles take a round trip
		return c.work + 2*roundTrip
	}
	return c.work + roundTrip
}

// rate is how many calls a second the class makes. A closed loop makes fewer while it has to wait.
func (w workload) rate(c class) float64 {
	return c.load * float64(w.slots) / w.cost(c).Seconds()
}

func (w workload) String() string {
	s := fmt.Sprintf("seed %d: %d Lockers, %d slots, load %.1f, stall %v, burst %d", w.seed, w.lockers, w.slots, w.load, w.stall.Round(ms), w.burst)
	if w.cart != "" {
		s += ", cart " + w.cart
	}
	for _, c := range w.classes {
		if c.arrival == "closed" {
			c.arrival = fmt.Sprint(c.workers, " workers")
		}
		if c.uneven && c.timeout > 0 {
			c.givesUp += " up to"
		}
		s += fmt.Sprintf("; [load %.2f, %s, work %v, %s %v]", c.load, c.arrival, c.work.Round(ms), c.givesUp, c.timeout.Round(ms))
	}
	return s
}

// distant is the memory store behind a round trip.
type distant struct{ *memstore.Store }

func (s distant) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Prompt = false
	return traits
}

func (s distant) Do(ctx context.Context, claims []*driver.Claim) {
	time.Sleep(roundTrip / 2)
	s.Store.Do(ctx, claims)
	time.Sleep(roundTrip / 2)
}

// instance is a Locker. If it has a gate, callers queue there in strict order, and so few get through
// that the Locker's own queue stays empty.
type instance struct {
	lock.Locker
	slots int
	cart  string
	gate  chan struct{}
}

func (in instance) do(ctx context.Context, maxWait, work time.Duration) error {
	open := func() {}
	if in.gate != nil {
		var expired <-chan time.Time
		began := time.Now()
		if maxWait > 0 {
			expired = time.After(maxWait)
		}
		select {
		case in.gate <- struct{}{}:
		case <-expired:
			return lock.ErrHeld
		case <-ctx.Done():
			return ctx.Err()
		}
		open = sync.OnceFunc(func() { <-in.gate })
		defer open()
		if maxWait > 0 {
			maxWait = max(1, maxWait-time.Since(began))
		}
	}
	opts := []lock.Option{lock.Slots(in.slots)}
	if maxWait > 0 {
		opts = append(opts, lock.MaxWait(maxWait))
	}
	return in.underLock(ctx, opts, func(ctx context.Context) error {
		open()
		select {
		case <-time.After(work):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// orders numbers the articles that only one cart has.
var orders atomic.Int64

func (in instance) underLock(ctx context.Context, opts []lock.Option, work func(context.Context) error) error {
	if in.cart == "" {
		return lock.Do(ctx, in.Locker, "hot", func(ctx context.Context, _ *lock.Handle) error { return work(ctx) }, opts...)
	}
	fenced, err := lock.Fenced(in.Locker, lock.FencingVolatile)
	if err != nil {
		return err
	}
	names := strings.Fields(fmt.Sprintf(in.cart, orders.Add(1)))
	return fenced.DoAll(ctx, names, func(ctx context.Context, _ map[string]lock.Token) error { return work(ctx) }, opts...)
}

func (c class) call(in instance) error {
	if c.givesUp == "never" {
		return in.do(context.Background(), 0, c.work)
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var maxWait time.Duration
	switch c.givesUp {
	case "MaxWait":
		maxWait = c.timeout
	case "deadline":
		ctx, cancel = context.WithTimeout(ctx, c.timeout)
		defer cancel()
	case "hang-up before MaxWait":
		maxWait = 5 * c.timeout
		fallthrough
	case "hang-up":
		defer time.AfterFunc(c.timeout, cancel).Stop()
	}
	return in.do(ctx, maxWait, c.work)
}

// run returns the completed calls of each class. It must be called in a bubble.
func (w workload) run(t *testing.T, strictOrder bool) []int {
	store := distant{memstore.New()}
	instances := make([]instance, w.lockers)
	for i := range instances {
		l, err := lock.New(store)
		if err != nil {
			t.Fatal(err)
		}
		instances[i] = instance{Locker: l, slots: w.slots, cart: w.cart}
		if strictOrder {
			instances[i].gate = make(chan struct{}, min(w.slots, 2))
		}
	}
	began := time.Now()
	completed := make([]atomic.Int64, len(w.classes))
	var all sync.WaitGroup
	// callers returns a source of calls of one class, and of the pauses between them.
	callers := func(i, stream int) (next func() func(), pause func(mean float64)) {
		c := w.classes[i]
		r := rand.New(rand.NewPCG(w.seed, uint64(1+i+10*stream)))
		turn := stream
		next = func() func() {
			if turn++; !w.inTurn {
				turn = r.IntN(w.lockers)
			}
			in, c := instances[turn%w.lockers], c
			if c.varies {
				c.work = seconds(c.work.Seconds() * (0.5 + r.Float64()))
			}
			if c.uneven {
				c.timeout = seconds(c.timeout.Seconds() * (1 - r.Float64()/2))
			}
			return func() {
				if c.call(in) == nil && time.Since(began) > w.from && time.Since(began) < w.until {
					completed[i].Add(1)
				}
			}
		}
		return next, func(mean float64) {
			if c.arrival != "regular" {
				mean *= r.ExpFloat64()
			}
			time.Sleep(seconds(mean))
		}
	}
	for i, c := range w.classes {
		if c.arrival != "closed" {
			all.Go(func() {
				next, pause := callers(i, 0)
				for pause(1 / w.rate(c)); time.Since(began) < w.until; pause(1 / w.rate(c)) {
					all.Go(next())
				}
			})
			continue
		}
		think := max(0.001, float64(c.workers)/w.rate(c)-w.cost(c).Seconds())
		for worker := range c.workers {
			all.Go(func() {
				next, pause := callers(i, worker)
				for pause(think); time.Since(began) < w.until; pause(think) {
					next()()
				}
			})
		}
	}
	time.Sleep(time.Second)
	for i := 0; w.stall > 0 && i < w.slots; i++ {
		all.Go(func() { _ = instances[0].do(context.Background(), 0, w.stall) })
	}
	next, _ := callers(0, 1000)
	for range w.burst {
		all.Go(next())
		time.Sleep(time.Microsecond)
	}
	time.Sleep(w.until - time.Since(began))
	for _, in := range instances {
		all.Go(func() { in.Close() })
	}
	all.Wait()
	time.Sleep(time.Second) // for calls under way
	counts := make([]int, len(completed))
	for i := range counts {
		counts[i] = int(completed[i].Load())
	}
	return counts
}

// used is the share of the capacity that went to completed calls.
func (w workload) used(counts []int) (share float64) {
	for i, c := range w.classes {
		share += float64(counts[i]) * float64(w.cost(c)) / float64(w.until-w.from) / float64(w.slots)
	}
	return share
}
