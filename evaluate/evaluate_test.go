package evaluate

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func locker(t *testing.T, s *memstore.Store, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.New(s, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func needFineClock(t *testing.T) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("a lock in memory takes less than one tick of Windows' clock")
	}
}

func TestCompare(t *testing.T) {
	needFineClock(t)
	one, two := memstore.New(), memstore.New()
	lockers := map[string]lock.Locker{"b": locker(t, two), "a": locker(t, one)}
	var told []string
	o := Options{
		Rounds: 3, For: 10 * time.Millisecond, Callers: 4, TTL: time.Minute, Prefix: "x/",
		Peers:    map[string]lock.Locker{"a": locker(t, one)},
		Progress: func(what string) { told = append(told, what) },
		Kill: func(ctx context.Context, name, lockName string, ttl time.Duration) (func() error, error) {
			store := map[string]*memstore.Store{"a": one, "b": two}[name]
			h, err := locker(t, store).Acquire(ctx, lockName, lock.TTL(ttl))
			if err != nil {
				return nil, err
			}
			return func() error { return h.Release(ctx) }, nil
		},
	}
	r, err := Compare(t.Context(), lockers, o)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Results) != 2 || r.Results[0].Name != "a" || r.Results[1].Name != "b" {
		t.Fatalf("%+v", r.Results)
	}
	for _, x := range r.Results {
		if x.Failed != nil || x.P50 <= 0 || x.P99 < x.P50 || x.Many <= 0 || x.OneName <= 0 || x.Jain <= 0 || x.Jain > 1.0001 ||
			x.HandOff <= 0 || x.LongestOne <= 0 || x.Recovery <= 0 || x.Recovery > 5*time.Second || x.TTL != o.TTL || x.Guarantees.Backend != "memory" {
			t.Errorf("%+v", x)
		}
		if rates := r.Rates[x.Name]; len(rates) != 3 || rates[0].Callers != 1 || rates[2] != (Rate{4, x.Many}) {
			t.Errorf("rates of 1, 2 and 4 callers: %+v", rates)
		}
		if turns := r.Turns[x.Name]; len(turns) < 4 {
			t.Errorf("4 callers had %d turns", len(turns))
		}
	}
	text := r.String()
	for _, says := range []string{"Fencing tokens", "volatile", "FIFO", "Hand-off", "4 callers", "1min", "with tokens", r.Host} {
		if !strings.Contains(text, says) {
			t.Errorf("the table does not say %q:\n%s", says, text)
		}
	}
	if len(told) != 1+3+2 { // the warm-up, the rounds and the recoveries
		t.Errorf("progress was told %d times: %q", len(told), told)
	}
	// Nothing is left.
	for _, l := range lockers {
		for _, name := range []string{"one/0", "many/0", "contended", "hand-off", "dies"} {
			h, err := l.TryAcquire(t.Context(), "x/"+name)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			if err := h.Release(t.Context()); err != nil {
				t.Error(err)
			}
		}
	}
}

// A Locker that fails is told of, and does not stop the others.
func TestOneFails(t *testing.T) {
	needFineClock(t)
	closed := locker(t, memstore.New())
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := Compare(t.Context(), map[string]lock.Locker{"bad": closed, "good": locker(t, memstore.New())}, Options{Rounds: 1, For: 5 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	if !errors.Is(r.Results[0].Failed, lock.ErrClosed) || r.Results[1].Failed != nil || r.Results[1].P50 == 0 {
		t.Errorf("%+v", r.Results)
	}
	if !strings.Contains(r.String(), "bad failed: ") {
		t.Error(r.String())
	}
}

func TestMistakes(t *testing.T) {
	l := map[string]lock.Locker{"a": locker(t, memstore.New())}
	for what, err := range map[string]error{
		"no Locker":    compare(t, nil, Options{}),
		"a nil Locker": compare(t, map[string]lock.Locker{"a": nil}, Options{}),
		"rounds":       compare(t, l, Options{Rounds: -1}),
		"callers":      compare(t, l, Options{Callers: 1}),
		"time":         compare(t, l, Options{For: time.Nanosecond}),
		"TTL":          compare(t, l, Options{TTL: -1}),
		"prefix":       compare(t, l, Options{Prefix: strings.Repeat("x", lock.MaxNameLen)}),
	} {
		if !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Compare(ctx, l, Options{}); !errors.Is(err, context.Canceled) {
		t.Errorf("a ctx that has ended: %v", err)
	}
}

func compare(t *testing.T, l map[string]lock.Locker, o Options) error {
	t.Helper()
	_, err := Compare(t.Context(), l, o)
	return err
}

// slowStore takes 1 ms for a request, and 4 ms more for a token.
type slowStore struct {
	*memstore.Store
	fencing lock.Fencing
}

func (s slowStore) Do(ctx context.Context, claims []*driver.Claim) {
	time.Sleep(time.Millisecond)
	if claims[0].Op == driver.Take && claims[0].Fenced {
		time.Sleep(4 * time.Millisecond)
	}
	s.Store.Do(ctx, claims)
}

func (s slowStore) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Fencing = s.fencing
	return traits
}

func slowLocker(t *testing.T, fencing lock.Fencing) lock.Locker {
	t.Helper()
	l, err := lock.New(slowStore{memstore.New(), fencing})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return struct{ lock.Locker }{l}
}

func TestTokensAreMeasuredSeparately(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r, err := Compare(t.Context(), map[string]lock.Locker{"a": slowLocker(t, lock.FencingVolatile), "b": slowLocker(t, lock.FencingNone)}, Options{Rounds: 1, Callers: 2})
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range []time.Duration{6 * time.Millisecond, 0} {
			if x := r.Results[i]; x.Failed != nil || x.P50 != 2*time.Millisecond || x.TokenP50 != want || x.TokenMany >= x.Many {
				t.Errorf("want 2ms, and %v with a token: %+v", want, x)
			}
		}
		if x := r.Results[0]; x.TokenHandOff != x.HandOff+4*time.Millisecond || x.TokenOneName == 0 || x.TokenOneName > x.OneName/2 {
			t.Errorf("want a busy lock that takes 4ms longer with a token: %+v", x)
		}
	})
}

// A peer on another store excludes nobody.
func TestTwoHoldersAreReported(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		r, err := Compare(t.Context(), map[string]lock.Locker{"bad": slowLocker(t, lock.FencingNone), "good": slowLocker(t, lock.FencingNone)},
			Options{Rounds: 1, Callers: 2, Peers: map[string]lock.Locker{"bad": slowLocker(t, lock.FencingNone)}})
		if err != nil || r.Results[1].Failed != nil || !strings.Contains(r.String(), "bad failed: a lock had 2 holders at once") {
			t.Errorf("%v\n%v", err, r)
		}
	})
}

func TestReport_NamesLockersWithoutPeer(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		open := func(s *memstore.Store) lock.Locker {
			l, err := lock.New(slowStore{s, lock.FencingNone})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = l.Close() })
			return l
		}
		type uncomparable struct {
			lock.Locker
			_ []int
		}
		one, two := memstore.New(), memstore.New()
		lockers := map[string]lock.Locker{"a": open(one), "b": uncomparable{Locker: open(two)}}
		a, b := open(one), uncomparable{Locker: open(two)}
		for _, c := range []struct {
			peers map[string]lock.Locker
			want  string
		}{
			{map[string]lock.Locker{"a": a, "b": b}, ""},
			{nil, "a, b"},
			{map[string]lock.Locker{"a": a, "B": b}, "b"},
			{map[string]lock.Locker{"a": nil, "b": b}, "a"},
			{map[string]lock.Locker{"a": lockers["a"], "b": b}, "a"},
		} {
			given := len(c.peers)
			r, err := Compare(t.Context(), lockers, Options{Rounds: 1, For: 5 * time.Millisecond, Callers: 2, Peers: c.peers})
			if err != nil {
				t.Fatal(err)
			}
			_, note, _ := strings.Cut(r.String(), "No peer for ")
			if got, _, _ := strings.Cut(note, ":"); got != c.want {
				t.Errorf("the report says that %q had no peer, want %q:\n%v", got, c.want, r)
			}
			if len(c.peers) != given {
				t.Error("Compare changed the caller's map of peers")
			}
		}
	})
}

func TestCompare_Work_HasOwnNamesOnEachStoreAndFailsOnlyItsStore(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		errWork := errors.New("work failed")
		var owners sync.Map // by the lock's name
		lockers := map[string]lock.Locker{}
		for name, base := range map[string]lock.Token{"a": 0, "b": 1 << 40} {
			lockers[name] = distantLocker{locker(t, memstore.New(), lock.TokenBase(base))}
		}
		work := func(_ context.Context, h *lock.Handle) error {
			token, _ := h.Token()
			isB := token > 1<<40
			if was, _ := owners.LoadOrStore(h.Name(), isB); was != isB {
				t.Errorf("both stores have the name %s", h.Name())
			}
			if time.Sleep(100 * time.Millisecond); isB {
				return errWork
			}
			return nil
		}
		r, err := Compare(t.Context(), lockers, Options{Rounds: 1, Callers: 4, Work: work})
		if err != nil {
			t.Fatal(err)
		}
		if a := r.Results[0]; a.Failed != nil || math.Abs(a.WorkMany-40) > 1 || math.Abs(a.WorkOneName-10) > 1 {
			t.Errorf("100 ms of work by 4 callers: %v and %v a second, error %v", a.WorkMany, a.WorkOneName, a.Failed)
		}
		if b := r.Results[1]; !errors.Is(b.Failed, errWork) || b.P50 == 0 {
			t.Errorf("the store whose work fails has p50 %v, and the error %v", b.P50, b.Failed)
		}
		if text, err := json.Marshal(r.Results); err != nil || !strings.Contains(string(text), "work failed") {
			t.Errorf("as JSON: %s, %v", text, err)
		}
	})
}

// distantLocker lets virtual time pass.
type distantLocker struct{ lock.Locker }

func (l distantLocker) Acquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	time.Sleep(time.Millisecond)
	return l.Locker.Acquire(ctx, name, opts...)
}
