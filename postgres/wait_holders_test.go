package postgres

import (
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestForeignLocksAreNoSigns(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, "SELECT pg_advisory_lock(42), pg_advisory_lock(1, n), pg_advisory_lock(-n, n) FROM generate_series(1, 300) n")
	st, err := NewBackend(t.Context(), admin, Options{})
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	on := expect.Take(t, st, Key(-7)).Data.(*claimState).s
	table, err := on.lookUp(t.Context(), []int64{42, -7})
	must(t, err)
	if foreign := table.locks[42]; !foreign.exclusive || len(foreign.livenessKeys) > 0 {
		t.Errorf("another program's lock: %+v", foreign)
	}
	if ours := table.locks[-7]; !slices.Equal(ours.livenessKeys, []int64{on.LivenessKey}) || ours.ttl != on.TTL {
		t.Errorf("a Locker's lock: %+v", ours)
	}
}

func TestWhoObservesTheLockDelay(t *testing.T) {
	writer, reader := lockState{held: true, exclusive: true, livenessKeys: []int64{2}}, lockState{held: true, livenessKeys: []int64{2}}
	for what, c := range map[string]struct {
		now                 lockState
		alive, behind, want bool
	}{
		"released":                      {alive: true},
		"the session ended":             {want: true},
		"the first in line is gone too": {behind: true, want: true},
		"the session is ending":         {now: lockState{held: true, exclusive: true}, want: true},
		"one of two readers ended":      {now: reader, want: true},
		"a writer followed":             {now: writer},
		"the reader before us followed": {now: reader, behind: true},
	} {
		h := holderHistory{livenessKeys: []int64{1}}
		h.update(lockTable{locks: map[int64]lockState{0: c.now}, alive: map[int64]bool{1: c.alive, 2: true}}, 0, c.behind)
		if got := !h.ended.IsZero(); got != c.want {
			t.Errorf("%s: a delay: %v, want %v", what, got, c.want)
		}
	}
}

func TestOlderWaitersRequeueFirst(t *testing.T) {
	last := requeuePeriod + requeueWindow + 1
	for _, age := range []time.Duration{0, time.Second, 10 * time.Second, time.Minute} {
		h := holderHistory{began: driver.Now().Add(-age)}
		got := h.nextSlice(false)
		if got.limit >= last || got.limit < got.align {
			t.Errorf("after %v: %+v, and %v for a younger waiter", age, got, last)
		}
		last = got.limit
	}
}

// The remaining reader held the lock all along, so it has observed no lock delay.
func TestUpdate_OneOfTwoReadersEnds_QueuedWaiterDelays(t *testing.T) {
	var h holderHistory
	h.update(lockTable{locks: map[int64]lockState{0: {held: true, livenessKeys: []int64{1, 2}}}, alive: map[int64]bool{1: true, 2: true}}, 0, true)
	h.update(lockTable{locks: map[int64]lockState{0: {held: true, livenessKeys: []int64{2}}}, alive: map[int64]bool{2: true}}, 0, true)
	if h.ended.IsZero() {
		t.Error("the lock delay has not started")
	}
}
