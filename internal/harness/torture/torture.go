// Package torture tests the locks of one store: processes take them while the processes
// and their connections break. It then judges what the processes saw.
//
// "interlock torture --help" says what happens, and what is judged.
//
// # Files
//
// client.go and caller.go are what the processes do. storm.go starts them, fault.go
// breaks things, and number.go keeps the numbers. history.go has what was seen, model.go
// what a perfect lock does, and verdict.go the judgement. report.go and page.go write the
// results. holder.go starts a holder for a benchmark to kill.
package torture

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// Options say what to torture, and how long.
type Options struct {
	URL  string        // of the store
	For  time.Duration // at least a second; the end takes some seconds more
	Seed uint64        // of all random numbers. The same seed does the same things at about the same times
	TTL  time.Duration // of the locks. If 0, 2 s or the store's shortest TTL, whichever is longer

	Logger *slog.Logger // gets the store's warnings; may be nil

	// Servers are faults of the store's servers, for tests that run their own servers. Late
	// is how many servers may answer late at the same time.
	Servers []Breakage
	Late    int

	// Outlives is how much longer an entry may live after a fault than its TTL and one
	// second.
	Outlives time.Duration

	// Only makes all callers do the same, if it is Slots or Leaders. The only faults are
	// then that holders are killed or stopped.
	Only string

	oneProcess bool // the store is in the memory of the process that uses it
	peaceful   bool // nothing breaks
}

// Breakage is a fault of a store's servers.
type Breakage struct {
	What string
	Busy *sync.Mutex // held during a fault of the server, which has one at a time
	// Do breaks the servers, calls last, which returns after a while, and mends them.
	Do func(last func()) error
	// Alone is set if the store promises nothing while a client is stopped or cut
	// off at the same time.
	Alone bool
}

// Values of Options.Only.
const (
	Slots   = "slots"   // each wants one of several slots
	Leaders = "leaders" // each campaigns, with package leader
)

const (
	clients   = 5 // processes
	perClient = 3 // callers in each
	slots     = 3 // of the lock that has slots

	stopWithin  = 2 * time.Second  // how long a leader may work on after a loss
	openTimeout = 30 * time.Second // leaves time for several slow DNS look-ups
)

// Run tortures the locks of a store until o.For has passed or ctx has ended. The names of
// its locks begin with a random text, and it leaves none behind.
//
// The faults of the locks are in the Report. Run returns an error if it cannot judge
// them: ErrInvalid for bad Options, and ErrUnavailable if the store does not answer. If
// it returns a Report and an error, it could not check what was left at the store.
func Run(ctx context.Context, o Options) (*Report, error) {
	if o.For < time.Second {
		return nil, fmt.Errorf("%w: duration must be at least 1s, got %v", lock.ErrInvalid, o.For)
	}
	opening, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	l, err := lock.Open(opening, o.URL, lock.Logger(cmp.Or(o.Logger, slog.New(slog.DiscardHandler))))
	if err != nil {
		return nil, err
	}
	defer l.Close()
	g := l.Guarantees()
	o.oneProcess = o.oneProcess || g.Backend == "memory"
	if o.TTL == 0 {
		o.TTL = max(2*time.Second, g.MinTTL)
	}
	if o.TTL < g.MinTTL || o.TTL > g.MaxTTL {
		return nil, fmt.Errorf("%w: TTL %v is outside the %s store's range of %v to %v", lock.ErrInvalid, o.TTL, g.Backend, g.MinTTL, g.MaxTTL)
	}
	s := newStorm(o, g)
	if err := s.run(ctx); err != nil {
		return nil, err
	}
	if s.history.grants() == 0 {
		return nil, fmt.Errorf("%w: no client acquired a lock: %s", driver.ErrUnavailable, strings.Join(s.words, "; "))
	}
	r := s.history.judge()
	r.Store, r.Guarantees, r.Seed, r.TTL, r.Whole = g.Backend, g, o.Seed, Seconds(o.TTL), s.address.why
	r.Lasted = Seconds(s.history.until - s.history.began())
	if !o.oneProcess { // else the store has ended with its process
		left, err := s.left(context.WithoutCancel(ctx), l)
		if err != nil {
			return r, fmt.Errorf("check for leaked locks under %s: %w", s.prefix, err)
		}
		r.Violations = append(r.Violations, left...)
	}
	return r, nil
}
