package evaluate

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/migrate"
)

// checkRows takes rows in which " | " stands for the padding between cells.
func checkRows(t *testing.T, r *Report, rows ...string) {
	t.Helper()
	text := regexp.MustCompile(`  +`).ReplaceAllString(r.String(), " | ")
	for _, row := range rows {
		if !strings.Contains(text, row+"\n") {
			t.Errorf("the table has no row %q:\n%v", row, r)
		}
	}
}

// tiedStore claims to end a lock with its connection.
type tiedStore struct{ slowStore }

func (s tiedStore) Traits() driver.Traits {
	traits := s.slowStore.Traits()
	traits.Tied = true
	return traits
}

func TestReport_DescribesEachLocker(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		keep := func(l lock.Locker, err error) lock.Locker {
			expect.OK(t, err)
			t.Cleanup(func() { _ = l.Close() })
			return l
		}
		expiring := keep(lock.New(slowStore{memstore.New(), lock.FencingConsensus}, lock.TTL(45*time.Second)))
		tied := keep(lock.New(tiedStore{slowStore{memstore.New(), lock.FencingDurable}}))
		lockers := map[string]lock.Locker{
			"expiring": expiring,
			"moving":   keep(migrate.Both(tied, expiring)),
			"tied":     tied,
			"wrapped":  slowLocker(t, lock.FencingNone),
		}
		r, err := Compare(t.Context(), lockers, Options{Rounds: 1, Callers: 2})
		expect.OK(t, err)
		checkRows(t, r,
			"Suits correctness | yes | opt-in | opt-in | no",
			"Lock ends with connection | no | yes | yes | -",
			"measured at a TTL of | 2s | 2s | 2s | 2s",
			"grows with the TTL | yes | yes | no | -",
			"Configured TTL | 45s | 30s | 30s | -")
	})
}

func TestReport_MarksNoiseInsteadOfListingIt(t *testing.T) {
	r := &Report{
		Options: Options{Rounds: 7, Callers: 4},
		Results: []Result{{Name: "a", OneName: 300, TokenOneName: 99}, {Name: "b", OneName: 200, TokenOneName: 98}, {Name: "c", OneName: 199, TokenOneName: 50}},
		Ties:    []Tie{{columnOneName, "b", "c"}, {columnOneName, "a+token", "b+token"}},
	}
	checkRows(t, r, "Locks/s, 4 callers | *300 | ≈200 | ≈199\n | with tokens | ≈99 | ≈98 | 50")
	if strings.Contains(r.String(), "b and c") {
		t.Errorf("the ties are listed:\n%v", r)
	}
}

func TestReport_Cells_AreTrueWithoutNotes(t *testing.T) {
	const cluster = lock.FaultServer | lock.FaultPartition
	result := func(backend string, f lock.Fencing, survives lock.Faults, rate float64) Result {
		g := lock.Guarantees{Backend: backend, Fencing: f, Survives: survives, MaxTTL: time.Minute}
		return Result{Name: backend, Guarantees: g, OneName: rate, TokenOneName: rate - 1, LongestOne: time.Second}
	}
	r := &Report{Options: Options{Rounds: 7, Callers: 4}, Results: []Result{
		result("redis", lock.FencingNone, 0, 300),
		result("redlock", lock.FencingVolatile, cluster, 400),
		result("etcd", lock.FencingConsensus, lock.FaultRestart, 200),
		result("zookeeper", lock.FencingConsensus, lock.FaultRestart|cluster, 100),
	}}
	r.Results[0].TokenOneName = 0
	r.Results[1].TokensAlwaysOn = true
	if text := r.String(); !strings.Contains(text, "DECLARED GUARANTEES") || !strings.Contains(text, "DECLARED FEATURES") {
		t.Errorf("what the stores declare is not marked:\n%s", text)
	}
	checkRows(t, r,
		"Survives a restart | no | no | yes | yes",
		"Survives a server loss | no | yes | with 3 servers | yes",
		"Survives a partition | no | yes | with 3 servers | yes",
		"Survives a clock jump | no | no | no | no",
		"Locks/s, 4 callers | 300 | not measured | 200 | 100\n | with tokens | - | *399 | 199 | 99",
		"Longest wait | 1s | 1s (tokens) | 1s | 1s")
}

func TestCompare_LockerAsksForTokens_PlainRowDoesNot(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, err := lock.New(slowStore{memstore.New(), lock.FencingDurable}, lock.WithToken())
		expect.OK(t, err)
		defer l.Close()
		r, err := Compare(t.Context(), map[string]lock.Locker{"a": l}, Options{Rounds: 1, Callers: 2})
		expect.OK(t, err)
		if x := r.Results[0]; x.P50 >= x.TokenP50 {
			t.Errorf("a lock takes %v without a token, and %v with one", x.P50, x.TokenP50)
		}
	})
}

func TestString_StoresErrorHasControlCharacters_AreEscaped(t *testing.T) {
	r := Report{Results: []Result{{Name: "a", Failed: errors.New("no\x1b[2J\nb failed")}}}
	if got := r.String(); !strings.Contains(got, `a failed: no\u001b[2J\u000ab failed`) {
		t.Errorf("the report is %q", got)
	}
}
