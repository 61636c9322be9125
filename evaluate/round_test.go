package evaluate

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// delay returns how long the next Acquire of a name takes.
type delay func(name string) time.Duration

func constant(d time.Duration) delay { return func(string) time.Duration { return d } }

// delayedLocker fails if its delay is negative.
type delayedLocker struct {
	lock.Locker
	delay delay
}

func (l delayedLocker) Acquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	d := l.delay(name)
	if d < 0 {
		return nil, lock.ErrUnavailable
	}
	h, err := l.Locker.Acquire(ctx, name, opts...)
	time.Sleep(d)
	return h, err
}

// compareDelays compares Lockers named a, b and so on.
func compareDelays(t *testing.T, o Options, delays ...delay) *Report {
	t.Helper()
	lockers := map[string]lock.Locker{}
	for i, d := range delays {
		lockers[string(rune('a'+i))] = delayedLocker{locker(t, memstore.New()), d}
	}
	o.Callers = 2
	r, err := Compare(t.Context(), lockers, o)
	expect.OK(t, err)
	return r
}

func TestCompare_SlowAtFirst_ReportsTheWarmStore(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		var names sync.Map
		r := compareDelays(t, Options{Rounds: 1, For: 200 * time.Millisecond}, func(name string) time.Duration {
			if _, known := names.LoadOrStore(name, true); calls.Add(1) <= 50 || !known {
				return 6 * time.Millisecond
			}
			return 2 * time.Millisecond
		})
		if x := r.Results[0]; x.P99 != 2*time.Millisecond || x.TokenP99 != x.P99 || x.Many != x.TokenMany {
			t.Errorf("want 2ms with and without a token:\n%v", r)
		}
	})
}

func TestCompare_MachineDrifts_OneRoundFavoursNoRow(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		start := time.Now()
		drift := func(string) time.Duration { return time.Millisecond + time.Since(start)/1000 }
		r := compareDelays(t, Options{Rounds: 1, For: 200 * time.Millisecond}, drift, drift)
		a, b := r.Results[0], r.Results[1]
		if all := []time.Duration{a.P50, a.TokenP50, b.P50, b.TokenP50}; slices.Max(all) > slices.Min(all)*11/10 {
			t.Errorf("equal rows differ by over a tenth:\n%v", r)
		}
		if !strings.Contains(r.String(), "Any difference may be noise") {
			t.Errorf("one round gives no warning:\n%v", r)
		}
	})
}

func TestCompare_TwoEqualStoresAndASlowerOne_OnlyTheEqualTie(t *testing.T) {
	for name, machine := range map[string]func(time.Duration) time.Duration{
		"steady": func(time.Duration) time.Duration { return 0 },
		"drift":  func(now time.Duration) time.Duration { return now / 2000 },
		"step":   func(now time.Duration) time.Duration { return min(now.Truncate(6*time.Second), 5*time.Millisecond) },
		"noise": func(now time.Duration) time.Duration {
			return time.Duration(rand.New(rand.NewPCG(1, uint64(now/(20*time.Millisecond)))).IntN(500)) * time.Microsecond
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				start := time.Now()
				fast := func(string) time.Duration { return 2*time.Millisecond + machine(time.Since(start)) }
				r := compareDelays(t, Options{}, fast, fast, func(string) time.Duration { return fast("") * 3 / 2 })
				const want = "a and a+token; a and b; a and b+token; a+token and b; a+token and b+token; b and b+token; c and c+token"
				for _, column := range []string{columnP50, columnMany} {
					var pairs []string
					for _, tie := range r.Ties {
						if tie.Column == column {
							pairs = append(pairs, tie.A+" and "+tie.B)
						}
					}
					if got := strings.Join(pairs, "; "); got != want {
						t.Errorf("%s: got the ties %s, want %s", column, got, want)
					}
				}
				for _, column := range []string{columnHandOff, columnOneName} {
					for _, suffix := range []string{"", "+token"} {
						tied := func(a, b string) bool { return slices.Contains(r.Ties, Tie{column, a + suffix, b + suffix}) }
						if !tied("a", "b") || tied("a", "c") || tied("b", "c") {
							t.Errorf("%s%s: want only a and b to tie: %v", column, suffix, r.Ties)
						}
					}
				}
			})
		})
	}
}

func TestCompare_WithWarmUp_TakesAboutTheTimeAskedFor(t *testing.T) {
	const measurements = 9 // of a round with two callers
	virtualtime.Test(t, func(t *testing.T) {
		for _, rounds := range []int{1, 7} {
			start, asked := time.Now(), time.Duration(rounds*measurements+1)*200*time.Millisecond
			compareDelays(t, Options{Rounds: rounds, For: 200 * time.Millisecond}, constant(2*time.Millisecond))
			if took := time.Since(start); took < asked || took > asked*13/10 {
				t.Errorf("%d rounds took %v, want %v and a quarter", rounds, took, asked)
			}
		}
		start := time.Now()
		compareDelays(t, Options{Rounds: 1}, constant(time.Second))
		if took := time.Since(start); took > 33*time.Second {
			t.Errorf("with pairs of 1s it took %v, want 15 pairs each for the warm-up and the round, and 2 turns", took)
		}
	})
}

func TestCompare_ErrorInWarmUp_IsReported(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var called atomic.Bool
		r := compareDelays(t, Options{Rounds: 1}, constant(-1), func(string) time.Duration {
			if !called.Swap(true) {
				return -1
			}
			return time.Millisecond
		})
		if !errors.Is(r.Results[1].Failed, lock.ErrUnavailable) || slices.ContainsFunc(r.Ties, func(tie Tie) bool { return tie.A == "a" }) {
			t.Errorf("want b's error, and no tie of a, which has no figures: %v\n%v", r.Ties, r)
		}
	})
}

var lateStoreIsUp atomic.Bool

func init() {
	driver.Register(func(context.Context, *driver.URL) (driver.Store, error) {
		if !lateStoreIsUp.Load() {
			return nil, lock.ErrUnavailable
		}
		return slowStore{memstore.New(), lock.FencingVolatile}, nil
	}, "late")
}

func TestCompare_StoreOpensAfterTheStart_IsNotMeasured(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		lateStoreIsUp.Store(false)
		set, err := config.Config{Lockers: map[string]config.Entry{"a": {URL: "late://", Purpose: config.Efficiency, StartIfDown: true}}}.Open(t.Context())
		expect.OK(t, err)
		defer set.Close()
		l, err := set.Locker("a")
		expect.OK(t, err)
		r, err := Compare(t.Context(), map[string]lock.Locker{"a": l}, Options{Rounds: 1, Callers: 2, Progress: func(string) {
			lateStoreIsUp.Store(true)
			time.Sleep(time.Minute)
		}})
		expect.OK(t, err)
		if x := r.Results[0]; !errors.Is(x.Failed, lock.ErrUnavailable) || x.P50 != 0 {
			t.Errorf("want ErrUnavailable and no figures:\n%v", r)
		}
	})
}

func TestWithinSpread_StallsAndGaps(t *testing.T) {
	for _, c := range []struct {
		figures []float64
		want    bool
	}{
		{[]float64{20, 21, 19, 2, 20, 22, 20}, false},
		{[]float64{15, 20, 30, 40, 60, 90, 99}, false},
		{[]float64{11, 14, 9, 12, 15, 10, 12}, true},
		{[]float64{20, 20, 20, 20, 0, 0, 0}, true},
	} {
		if got := withinSpread(c.figures, slices.Repeat([]float64{10}, 7)); got != c.want {
			t.Errorf("%v against 10: got %v, want %v", c.figures, got, c.want)
		}
	}
	if !withinSpread([]float64{1, 1, 1, 9, 9, 9, 9}, []float64{2, 2, 2, 2, 18, 18, 18}) {
		t.Error("the row that is lower in most rounds has the higher median, and they do not tie")
	}
}
