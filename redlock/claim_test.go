package redlock

import (
	"io"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// offlineClaim returns a claim on a store that sends nothing. The test records the servers' answers.
func offlineClaim(t *testing.T, servers int) (*store, *claimState) {
	s := &store{quorum: servers/2 + 1, clocks: new(voters.Clocks), life: t.Context()}
	s.workers = tasks.NewPool(s.life, func(job func()) { job() })
	s.sweepDeadline = &sharedDeadline{life: s.life, after: time.Second}
	for i := range servers {
		n := &node{st: s, i: i}
		n.sweeper = newSweeper(n)
		n.sweeper.closed = true
		s.nodes = append(s.nodes, n)
		s.all = append(s.all, i)
	}
	return s, s.stateOf(&expect.NewClaim(s, "n").Claim)
}

func TestYield_GrantArrivesDuringTheNextRound_OnlyItIsGivenUp(t *testing.T) {
	s, h := offlineClaim(t, 1)
	first := h.begin(time.Minute, s.all)
	h.yield()
	h.begin(time.Minute, s.all)
	h.recordAcquire(0, first, false, replyYes, 0, nil)
	if number, _ := h.beginRenew(0, time.Minute); number != 0 {
		t.Error("a renewal counts an entry that is about to be freed")
	}
	if op, upTo := h.pendingRelease(0); op != opYield || upTo != first {
		t.Errorf("got %s up to request %d, want yield up to %d", op, upTo, first)
	}
}

func TestRelease_UnansweredTake_RepeatsUntilItsDeadline(t *testing.T) {
	s, h := offlineClaim(t, 1)
	const deadline = time.Hour
	h.recordAcquire(0, h.begin(time.Minute, s.all), false, nil, deadline.Milliseconds(), io.EOF)
	h.end()
	for _, clock := range []time.Duration{deadline, deadline + time.Millisecond} {
		op, upTo := h.pendingRelease(0)
		if done := h.recordRelease(0, op, upTo, replyNo, clock); done != (clock > deadline) {
			t.Errorf("%v after the deadline: done is %t", clock-deadline, done)
		}
	}
}

func TestRelease_ServersConfirmInTurn_IsGoneWithTheMajority(t *testing.T) {
	s, h := offlineClaim(t, 3)
	number := h.begin(time.Minute, s.all)
	for i := range s.nodes {
		h.recordAcquire(i, number, false, replyYes, 0, nil)
	}
	h.granted()
	h.end()
	for i, want := range []driver.State{driver.Unknown, driver.Gone} {
		op, upTo := h.pendingRelease(i)
		h.recordRelease(i, op, upTo, replyYes, time.Hour)
		if got := h.freeAnswer().State; got != want {
			t.Errorf("after %d of 3 servers: state %d, want %d", i+1, got, want)
		}
	}
}
