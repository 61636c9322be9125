//go:build unix

package supervise

import (
	"context"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

const waitTimeout = 30 * time.Second

// superviseTwo returns a supervisor of the locks "n" and "db", of which the second expires first,
// and a function that reads its next command to the guard.
func superviseTwo(t *testing.T, l lock.Locker) (*supervisor, func() guardCommand) {
	t.Helper()
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = from.Close(), to.Close() })
	s := &supervisor{Job: new(Job), control: to}
	for i, name := range []string{"n", "db"} {
		h, err := l.Acquire(expect.Context(t), name, lock.TTL(time.Duration(2-i)*time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
			defer cancel()
			_ = h.Release(ctx)
		})
		s.Locks = append(s.Locks, h)
	}
	commands := json.NewDecoder(from)
	return s, func() (c guardCommand) {
		_ = from.SetReadDeadline(time.Now().Add(waitTimeout))
		if err := commands.Decode(&c); err != nil {
			t.Fatal(err)
		}
		return c
	}
}

func TestSendDeadline_TwoLocks_SendsAndNamesTheEarliest(t *testing.T) {
	s, next := superviseTwo(t, locktest.New(t))
	s.sendDeadline()
	now, _ := elapsed()
	if left := next().Deadline - now; left <= 0 || left > time.Hour {
		t.Errorf("the guard gets %v, want under an hour", left)
	}
	if got := s.expiring.Name(); got != "db" {
		t.Errorf("the deadline is that of %q, want db", got)
	}
}

func TestSendLoss_SecondLoss_GivesNoMoreTime(t *testing.T) {
	l := locktest.New(t)
	s, next := superviseTwo(t, l)
	l.Lose("db")
	l.Lose("n")
	expect.Within(t, waitTimeout, "both locks are lost", func() bool { return s.Locks[0].Err() != nil && s.Locks[1].Err() != nil })
	s.sendLoss(s.Locks[1])
	s.sendDeadline()
	s.sendLoss(s.Locks[0])
	if first, second := next(), next(); second != first || !first.End || s.lost.Name() != "db" {
		t.Errorf("sent %+v, then %+v, and names %v", first, second, s.lost)
	}
}
