// Package evaluate runs the same benchmark on several lock stores, and reports the results
// beside each store's guarantees. The command interlock bench does the same for URLs. In a test,
// storetest.Compare starts the servers for you, and also measures a crash and a failover.
//
// Open two Lockers on each store. The second one, the peer, stands for another process:
//
//	lockers, peers := map[string]lock.Locker{}, map[string]lock.Locker{}
//	for name, url := range urls {
//		for _, set := range []map[string]lock.Locker{lockers, peers} {
//			locker, err := lock.Open(ctx, url)
//			if err != nil {
//				return err
//			}
//			defer locker.Close()
//			set[name] = locker
//		}
//	}
//	report, err := evaluate.Compare(ctx, lockers, evaluate.Options{Peers: peers})
//	if err != nil {
//		return err
//	}
//	fmt.Print(report)
//
// Without a peer, the figures for contention describe the queue within one Locker, and can
// be far better than those between processes. The report says so.
//
// After a warm-up, the stores take turns at each measurement, so that other load on the
// machine affects them alike. The report marks the differences that may be noise. Compare
// ratios, not absolute times, and only between stores whose guarantees you accept. The
// [guide] has a sample.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/testing.md#compare-stores
package evaluate

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"reflect"
	"runtime"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// Options configure [Compare]. The zero value takes about six seconds for each Locker.
// A warm-up adds up to a quarter to the time of the rounds.
type Options struct {
	Rounds  int           // 7 if 0; the spread needs at least 5
	For     time.Duration // how long each measurement takes in a round; 60 ms if 0
	Callers int           // goroutines in the concurrent measurements; 16 if 0

	// Work, if not nil, is your own work under a lock, as for [lock.Do]. Each round then also measures
	// its throughput, with a fencing token if the store has them. Each caller runs it at least once in
	// each such measurement, and an error fails the store. Every store counts its own tokens, so no two
	// stores get the same h.Name: use that as the resource of your fence.
	Work func(ctx context.Context, h *lock.Handle) error

	// TTL is the locks' time to live. If 0, it is 2 s, or the nearest that a Locker allows.
	TTL time.Duration

	// Prefix begins the names of all locks. If empty, it is "evaluate/" and a random text.
	Prefix string

	// Peers has a second Locker on each store, under the same key as the first. Hand-off
	// and contention are measured between the two. Without a peer they are measured between
	// goroutines of one Locker, which queue locally before they ask the store, and
	// [Report.String] says so.
	Peers map[string]lock.Locker

	// Kill, if not nil, starts a process that holds the lock name, and returns a function
	// that crashes it. It is called once for each Locker, to measure Recovery. Return
	// [errors.ErrUnsupported] to skip a Locker.
	Kill func(ctx context.Context, locker, name string, ttl time.Duration) (kill func() error, err error)

	// Progress, if not nil, is called before each step with its description.
	Progress func(what string)

	// Servers tells the report's readers where each Locker's store runs. It is printed, so
	// leave passwords out.
	Servers map[string]string
}

// Result has the measurements of one Locker. A pair is an Acquire and its Release.
type Result struct {
	Name       string
	Guarantees lock.Guarantees
	TTL        time.Duration // of the measured locks

	P50, P99   time.Duration // the median and 99th percentile of one caller's pairs, without contention
	Many       float64       // pairs a second by Options.Callers, each with its own name
	OneName    float64       // pairs a second by Options.Callers that all want one name
	Jain       float64       // Jain's fairness index of OneName: 1 if all had equal turns, 1/Callers if one had all
	LongestOne time.Duration // the longest wait of a caller in OneName
	HandOff    time.Duration // the median time from the start of Release to the return of a waiter's Acquire
	Recovery   time.Duration // the time from a holder's death until a waiter has the lock; needs Options.Kill

	Failed error // the last error; what could not be measured is 0

	// P50, P99, Many, OneName and HandOff with [lock.WithToken], which the other measurements
	// do not pass. They are 0 if the Locker has no fencing tokens.
	TokenP50, TokenP99 time.Duration
	TokenMany          float64
	TokenOneName       float64
	TokenHandOff       time.Duration

	// ConfiguredTTL is the Locker's own TTL, which the measurements do not use. It is 0 if the
	// store is not open, or the Locker is a wrapper without an Unwrap method. The two fields
	// after it are not known then.
	ConfiguredTTL        time.Duration
	EndsWithConnection   bool // a broken connection frees the lock, although its holder lives
	RecoveryGrowsWithTTL bool // a crashed holder's lock stays until it expires

	// TokensAlwaysOn says that the figures without tokens include their cost too. That is so on Redis
	// and Redlock with fencing=counter, except in storetest.Compare and interlock bench.
	TokensAlwaysOn bool

	// Many and OneName with Options.Work under each lock; 0 without it.
	WorkMany, WorkOneName float64

	Failover *Failover // nil unless the Result is from storetest.Compare
}

// Failover is what happened when a store's leader was killed while a lock was held.
type Failover = struct {
	LockKept   bool          // the holder still had its lock afterwards
	TwoHolders bool          // a waiter got the lock before its TTL was over
	Outage     time.Duration // the longest time without a grant of a free lock, to within 50 ms
}

// Report is the result of [Compare].
type Report struct { //nolint:recvcheck // a copy must marshal too
	Options Options  // with the defaults filled in
	Results []Result // sorted by name

	Host  string            // the name, platform and CPU count of the measuring machine
	Rates map[string][]Rate // by Locker: Result.Many for 1, 2, 4, … callers
	Turns map[string][]Turn // by Locker: a sample of contended holds, in order

	// Ties are the differences that may be noise. With fewer than 5 rounds, all are.
	Ties []Tie
}

// Rate is the throughput of some callers, each with its own name.
type Rate struct {
	Callers   int     `json:"callers"`
	PerSecond float64 `json:"per_second"`
}

// Turn is one hold of a contended lock.
type Turn struct {
	Caller   int           // from 0
	From, To time.Duration // since the start of the sample
}

// Compare runs the benchmark on each Locker. Set Options.Peers, or it does not measure
// contention between processes.
//
// It returns an error only for invalid arguments and when ctx ends. A Locker's own errors
// are in Result.Failed. Compare leaves no lock behind, and closes no Locker. Options that
// prolong a lock, such as MinHold, distort the results.
//
// Compare gives up on a store that is unavailable for 6 s or refuses its locks, and goes on with
// the others. That store's Result has what was measured until then, and its locks may stay until
// they expire.
func Compare(ctx context.Context, lockers map[string]lock.Locker, o Options) (*Report, error) {
	if ctx == nil {
		return nil, fmt.Errorf("evaluate: %w: nil context", lock.ErrInvalid)
	}
	o.Rounds, o.For, o.Callers = cmp.Or(o.Rounds, 7), cmp.Or(o.For, 60*time.Millisecond), cmp.Or(o.Callers, 16)
	o.Prefix = cmp.Or(o.Prefix, "evaluate/"+strings.ToLower(rand.Text()[:10])+"/")
	if err := o.check(lockers); err != nil {
		return nil, err
	}
	// A Locker is no peer of itself, and the report must say that it had none.
	o.Peers = maps.Clone(o.Peers)
	maps.DeleteFunc(o.Peers, func(name string, peer lock.Locker) bool {
		return reflect.ValueOf(peer).Comparable() && peer == lockers[name]
	})
	progress := func(what string) {
		if o.Progress != nil && ctx.Err() == nil {
			o.Progress(what)
		}
	}
	rows := newRows(lockers, &o)
	progress("warm-up")
	warmUp(ctx, rows, o)
	for round := range o.Rounds {
		progress(fmt.Sprintf("round %d of %d", round+1, o.Rounds))
		runRound(ctx, inOrder(rows, round), &o)
	}
	host, _ := os.Hostname()
	r := &Report{
		Options: o, Rates: map[string][]Rate{}, Turns: map[string][]Turn{}, Ties: findTies(rows),
		Host: fmt.Sprintf("%s (%s/%s, %d CPUs)", cmp.Or(host, "unknown"), runtime.GOOS, runtime.GOARCH, runtime.NumCPU()),
	}
	for _, b := range benchmarksOf(rows) {
		b.run(ctx, b.sampleTurns)
		if o.Kill != nil {
			progress("crash recovery: " + b.result.Name)
			b.run(ctx, b.recovery)
		}
		b.addTo(r)
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("evaluate: %w", context.Cause(ctx))
	}
	return r, nil
}

// maxPrefixLen leaves room for the names of the workload's locks.
const maxPrefixLen = lock.MaxNameLen - 64

func (o *Options) check(lockers map[string]lock.Locker) error {
	switch {
	case len(lockers) == 0:
		return fmt.Errorf("evaluate: %w: no Lockers to compare", lock.ErrInvalid)
	case o.Rounds < 1 || o.Rounds > 10_000:
		return fmt.Errorf("evaluate: %w: rounds must be between 1 and 10000, got %d", lock.ErrInvalid, o.Rounds)
	case o.For < time.Millisecond || o.For > time.Hour:
		return fmt.Errorf("evaluate: %w: duration must be between 1ms and 1h, got %v", lock.ErrInvalid, o.For)
	case o.Callers < 2 || o.Callers > 10_000:
		return fmt.Errorf("evaluate: %w: callers must be between 2 and 10000, got %d", lock.ErrInvalid, o.Callers)
	case o.TTL < 0:
		return fmt.Errorf("evaluate: %w: TTL must not be negative, got %v", lock.ErrInvalid, o.TTL)
	case len(o.Prefix) > maxPrefixLen:
		return fmt.Errorf("evaluate: %w: prefix of %d bytes exceeds the maximum of %d", lock.ErrInvalid, len(o.Prefix), maxPrefixLen)
	}
	for name, l := range lockers {
		if l == nil {
			return fmt.Errorf("evaluate: %w: Locker %q is nil", lock.ErrInvalid, name)
		}
	}
	return nil
}
