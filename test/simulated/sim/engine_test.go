package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/torture"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

// world is a store behind a bad network, from a seed: requests and answers are
// late or lost, some requests arrive twice, and the server stops and goes on.
type world struct {
	seed   uint64
	flaw   string // planted in the store
	stores storesOf
	server *memstore.Store
	single sync.Mutex // the server carries out one request at a time

	firstToken time.Duration // how long the store may delay the first token of a name

	history history

	mu     sync.Mutex
	rng    *rand.Rand
	calm   bool                  // the faults are over
	paused time.Time             // until then the server answers nobody
	freed  map[string]bool       // IDs whose claims were freed: a late Take of them does nothing
	lastID map[string]string     // by owner: an Acquire goes on with a new claim after a grant that came too late
	ended  map[string]bool       // IDs whose Release has returned nil, without MinHold
	holds  map[string][]*hold    // who was granted each name, without those that are over
	tokens map[string]lock.Token // the last of each name
	broken string                // the first rule that was
	told   string                // what had happened before
}

// storesOf returns the store of each of a world's Lockers.
type storesOf func(*world) func(locker int, cut *partition) driver.Store

func memoryStores(w *world) func(int, *partition) driver.Store {
	return func(i int, cut *partition) driver.Store { return wire{w, i%2 == 1, cut} }
}

// hold is a lock in the hands of some caller.
type hold struct {
	who    string
	h      *lock.Handle
	others int // how many may hold it too
}

// Has implements [torture.Holder].
func (o *hold) Has() (others, number int) { return o.others, o.h.Slot() }

// plainLocks is the name under which the history has the events of all locks but those of jobs.go.
const plainLocks = "a and b"

func (w *world) note(format string, args ...any) { w.history.note(plainLocks, format, args...) }

// violated notes the first rule that was broken.
func (w *world) violated(format string, args ...any) { w.violatedAt(plainLocks, format, args...) }

// violatedAt is violated with the events that the history has under name.
func (w *world) violatedAt(name, format string, args ...any) {
	w.history.note(name, "VIOLATED: "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.broken == "" {
		w.broken, w.told = fmt.Sprintf(format, args...), w.history.last(name, 60)
	}
}

// broke is violatedAt for a Rule.
func (w *world) broke(rule Rule, name, format string, args ...any) {
	w.violatedAt(name, "%s: %s", rule, fmt.Sprintf(format, args...))
}

func (w *world) isBroken() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.broken != ""
}

func (w *world) pauseServer(d time.Duration) {
	w.history.note("", "the server stops for %v", d)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.paused = time.Now().Add(d)
}

func (w *world) chance(percent int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.calm && w.rng.IntN(100) < percent
}

func (w *world) upTo(d time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Duration(w.rng.Int64N(int64(d)))
}

// travel is a message's way, and whether it arrives.
func (w *world) travel(ctx context.Context) bool {
	d := w.upTo(2 * time.Millisecond)
	if w.chance(3) {
		d = w.upTo(3 * time.Second)
	}
	if w.chance(2) {
		<-ctx.Done()
		return false
	}
	time.Sleep(d)
	for {
		w.mu.Lock()
		rest := time.Until(w.paused)
		w.mu.Unlock()
		if rest <= 0 {
			return true
		}
		time.Sleep(rest)
	}
}

// wire is one client's way to the server.
type wire struct {
	w      *world
	prompt bool // it obeys a user's ctx
	cut    *partition
}

func (l wire) Traits() driver.Traits {
	t := l.w.server.Traits()
	t.Prompt = l.prompt
	return t
}

func (l wire) Close() error { return nil }

func (l wire) Do(ctx context.Context, claims []*driver.Claim) {
	w := l.w
	if l.prompt {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
	} else if w.chance(1) { // a client that obeys no ctx
		defer time.Sleep(w.upTo(15 * time.Second))
	}
	for _, c := range claims {
		request := *c
		answered := make(chan driver.Answer, 2)
		switch c.Op {
		case driver.Take:
			w.mu.Lock()
			w.lastID[c.Owner] = c.ID
			w.mu.Unlock()
		case driver.Free:
			l.cut.mayBegin(w, c.Name, c.Owner)
		}
		copies := 1
		if w.chance(2) {
			copies = 2
		}
		for range copies {
			go func() {
				request := request
				if l.cut.delay(w); !w.travel(ctx) {
					return
				}
				w.serve(&request)
				if w.travel(ctx) {
					answered <- request.Answer
				}
			}()
		}
		select {
		case c.Answer = <-answered:
		case <-ctx.Done():
			c.Answer = driver.Answer{Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())}
		}
	}
}

// serve carries a request out. Once a claim was freed, no late request for it can
// bring it back. Requests that waited for the server to go on all arrive at the
// same moment, so the look at freed and the request itself are one step.
func (w *world) serve(c *driver.Claim) {
	w.single.Lock()
	defer w.single.Unlock()
	w.mu.Lock()
	late := w.freed[c.ID]
	if c.Op == driver.Free && c.Keep == 0 {
		w.freed[c.ID] = true
	}
	w.mu.Unlock()
	if late && c.Op == driver.Take && w.flaw != "a late request brings a freed claim back" {
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrUnavailable}
		return
	}
	switch {
	case c.Op == driver.Renew && w.flaw == "renewal takes the lock anew":
		c.Op, c.Queue = driver.Take, true
	case c.Op == driver.Free && w.flaw == "a release is forgotten at times" && w.chance(5):
		c.Answer = driver.Answer{State: driver.Gone}
		return
	case c.Op == driver.Take && w.flaw == "a writer lets readers in":
		c.Others = max(c.Others, 1)
	case c.Op == driver.Take && w.flaw == "there is a slot too many" && c.Others > 0:
		c.Others++
	case c.Op == driver.Take && w.flaw == jobFlaw+"the resume lock lets two in" && strings.Contains(c.Name, "resume"):
		c.Others = 1
	case c.Name == furtherName && w.flaw == jobFlaw+"each job has a further lock of its own":
		c.Name += c.ID
	case c.Op == driver.Take && w.flaw == "the store's clock is fast":
		c.TTL /= 2
	}
	w.server.Do(context.Background(), []*driver.Claim{c})
	w.checkEnded(c.Name)
	if c.Op == driver.Free && c.State == driver.Gone {
		w.mu.Lock()
		w.freed[c.ID] = true
		w.mu.Unlock()
	}
	if w.flaw == "all slots have one number" {
		c.Slot = 1
	}
	if c.State == driver.Held && w.flaw == "a held lock is granted at times" && w.chance(5) {
		c.Answer = driver.Answer{State: driver.Granted, Token: 1 << 40}
	}
}

// checkEnded looks for a released lock that the memory store still has, or has again.
func (w *world) checkEnded(name string) {
	entries, _ := w.server.Inspect(context.Background(), name)
	w.mu.Lock()
	found := slices.ContainsFunc(entries, func(e driver.Entry) bool { return w.ended[e.ID] })
	w.mu.Unlock()
	if found {
		w.violated("%s is at the store after its release", name)
	}
}

func (l wire) Wait(ctx context.Context, c *driver.Claim) {
	if l.w.flaw == "waiters are not told" {
		<-ctx.Done()
		return
	}
	l.w.server.Wait(ctx, c)
	time.Sleep(l.w.upTo(2 * time.Millisecond))
}

// granted checks a new hold against those that are there, of which each allows some
// others beside it.
func (w *world) granted(who, name string, others int, h *lock.Handle) {
	token, _ := h.Token()
	w.mu.Lock()
	holds := slices.DeleteFunc(append(slices.Clone(w.holds[name]), &hold{who, h, others}), func(o *hold) bool { return o.h.Err() != nil })
	w.holds[name] = holds
	last := w.tokens[name]
	w.tokens[name] = max(token, last)
	w.mu.Unlock()
	w.note("%s has %s beside %d others, token %d", who, name, max(len(holds)-1, 0), token)
	if why := torture.Together(holds); why != "" {
		w.violated("%s has %s, the last of %d: %s", who, name, len(holds), why)
	} else if others == 0 && token <= last || others > 0 && token != 0 {
		w.violated("%s has token %d of %s after %d", who, token, name, last)
	}
}

// caller takes locks, and treats them as badly as it may.
func (w *world) caller(l lock.Locker, who string, rng *rand.Rand, until time.Time) {
	names := []string{"a", "b"}
	for turn := 0; time.Now().Before(until); turn++ {
		name, owner := names[rng.IntN(len(names))], fmt.Sprint(who, "#", turn)
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.Int64N(int64(5*time.Second))))
		opts := []lock.Option{lock.Owner(owner), lock.TTL(time.Duration(1+rng.IntN(4)) * time.Second)}
		hasMinHold := false
		switch rng.IntN(8) {
		case 0:
			hasMinHold = true
			opts = append(opts, lock.MinHold(time.Duration(1+rng.IntN(900))*time.Millisecond))
		case 1:
			opts = append(opts, lock.MaxHold(time.Duration(1+rng.IntN(3000))*time.Millisecond))
		case 2:
			opts = append(opts, lock.NoRenew())
		}
		others := 0
		switch kind := rng.IntN(6); {
		case w.seed%3 == 2 && name == "a": // the lease layer patches only a record whose entries are of one kind
		case w.seed%3 == 2:
			others, opts = 2, append(opts, lock.Slots(3))
		case kind < 2:
			others, opts = driver.Any, append(opts, lock.Shared())
		case kind == 2:
			others = 1 + rng.IntN(2)
			opts = append(opts, lock.Slots(others+1))
		}
		take, verb := l.Acquire, "acquires"
		if rng.IntN(4) == 0 {
			take, verb = l.TryAcquire, "tries"
		}
		w.note("%s %s %s for itself and %d others", who, verb, name, others)
		began := time.Now()
		h, err := take(ctx, name, opts...)
		w.obeyed(ctx, began, who, verb)
		if err != nil {
			w.note("%s has no lock: %v", who, err)
			cancel()
			time.Sleep(time.Duration(rng.Int64N(int64(100 * time.Millisecond))))
			continue
		}
		w.granted(who, name, others, h)
		if rng.IntN(5) == 0 {
			cancel()
		}
		time.Sleep(time.Duration(rng.Int64N(int64(2 * time.Second))))
		if rng.IntN(5) == 0 {
			ttl := time.Duration(1+rng.IntN(5)) * time.Second
			began = time.Now()
			w.note("%s extends %s by %v: %v", who, name, ttl, h.Extend(ctx, ttl))
			w.obeyed(ctx, began, who, "extends")
			time.Sleep(time.Duration(rng.Int64N(int64(2 * time.Second))))
		}
		if rng.IntN(10) == 0 {
			go h.Release(context.Background())
		}
		for range 1 + rng.IntN(2) {
			began, held := time.Now(), h.Err()
			err := h.Release(ctx)
			w.obeyed(ctx, began, who, "releases")
			w.note("%s releases %s: %v", who, name, err)
			if err == nil && !hasMinHold {
				w.mu.Lock()
				w.ended[w.lastID[owner]] = true
				w.mu.Unlock()
				w.checkEnded(name)
			}
			if errors.Is(held, lock.ErrLost) != errors.Is(err, lock.ErrLost) && errors.Is(held, lock.ErrLost) {
				w.violated("%s lost %s, and Release says %v", who, name, err)
			}
		}
		cancel()
	}
}

// obeyed checks that a call came back in time.
func (w *world) obeyed(ctx context.Context, began time.Time, who, verb string) {
	end, _ := ctx.Deadline()
	if end.Before(began) || errors.Is(ctx.Err(), context.Canceled) {
		end = began
	}
	if late := time.Since(end); late > 101*time.Millisecond && ctx.Err() != nil {
		w.violated("%s %s until %v after its ctx had ended", who, verb, late)
	}
}

// run plays one history, and returns the rule that it broke.
func (w *world) run(t *testing.T) {
	w.history.began = time.Now()
	const lockers, callers = 3, 3
	until := time.Now().Add(time.Minute)
	var (
		wg  sync.WaitGroup
		all []lock.Locker
	)
	store := w.stores(w)
	for i := range lockers {
		// Without a Logger, jobs on skewed clocks would warn through slog.Default.
		l, err := lock.New(store(i, new(partition)), lock.Owner(fmt.Sprint("locker ", i)), lock.Logger(slog.New(slog.DiscardHandler)))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, l)
		for j := range callers {
			rng := rand.New(rand.NewPCG(w.seed, uint64(i*callers+j)))
			wg.Go(func() { w.caller(l, fmt.Sprintf("%d.%d", i, j), rng, until) })
		}
	}
	w.startJobs(&wg, all, until)
	checkFollower := w.follow(all[0])
	wg.Go(func() {
		rng := rand.New(rand.NewPCG(w.seed, 1000))
		for time.Now().Before(until) {
			time.Sleep(time.Duration(rng.Int64N(int64(20 * time.Second))))
			w.pauseServer(time.Duration(rng.Int64N(int64(6 * time.Second))))
		}
	})
	wg.Wait()
	w.mu.Lock()
	w.calm = true
	w.mu.Unlock()
	time.Sleep(time.Minute) // what is in the background ends, and places in line whose claims are forgotten
	checkFollower(all[1])
	for _, name := range []string{"a", "b", jobName, backupName, furtherName, deployName} {
		began := time.Now()
		for i, l := range append(all, all...) { // who waits for a lock that is free is soon served
			others := i % 3
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				h, err := l.Acquire(ctx, name, lock.Slots(others+1))
				if took := time.Since(began); err != nil || took > time.Second+w.firstToken {
					w.violated("%s is free, and waiter %d had to wait for %v: %v", name, i, took, err)
					return
				}
				w.granted(fmt.Sprint("waiter ", i), name, others, h)
				if err := h.Release(ctx); err != nil {
					w.violated("waiter %d cannot release %s: %v", i, name, err)
				}
			})
		}
		wg.Wait()
	}
	for i, l := range all {
		began := time.Now()
		if err := l.Close(); err != nil || time.Since(began) > time.Second {
			w.violated("Close of locker %d with nothing held took %v: %v", i, time.Since(began), err)
		}
	}
}
