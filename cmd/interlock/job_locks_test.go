//go:build unix

package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

// superviseTwo returns a supervisor of the locks "n" and "db", of which the second expires first,
// and a function that reads its next command to the guard.
func superviseTwo(t *testing.T, l lock.Locker) (*supervisor, func() guardCommand) {
	t.Helper()
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = from.Close(), to.Close() })
	w := &supervisor{job: new(job), control: to}
	for i, name := range []string{"n", "db"} {
		h, err := l.Acquire(expect.Context(t), name, lock.TTL(time.Duration(2-i)*time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = release(h) })
		w.locks = append(w.locks, h)
	}
	commands := json.NewDecoder(from)
	return w, func() (c guardCommand) {
		_ = from.SetReadDeadline(time.Now().Add(patience))
		if err := commands.Decode(&c); err != nil {
			t.Fatal(err)
		}
		return c
	}
}

func TestSendDeadline_TwoLocks_SendsAndNamesTheEarliest(t *testing.T) {
	w, next := superviseTwo(t, locktest.New(t))
	w.sendDeadline()
	now, _ := elapsed()
	if left := next().Deadline - now; left <= 0 || left > time.Hour {
		t.Errorf("the guard gets %v, want under an hour", left)
	}
	const want = `lock "db" could not be renewed in time; command terminated`
	if got := new(runOptions).lossText("n", nil, ending{told: true, lock: w.expiring}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTellLost_SecondLoss_GivesNoMoreTime(t *testing.T) {
	l := locktest.New(t)
	w, next := superviseTwo(t, l)
	l.Lose("db")
	l.Lose("n")
	poll(t, "both locks are lost", func() bool { return w.locks[0].Err() != nil && w.locks[1].Err() != nil })
	w.tellLost(w.locks[1])
	w.sendDeadline()
	w.tellLost(w.locks[0])
	if first, second := next(), next(); second != first || !first.End || w.lost.Name() != "db" {
		t.Errorf("sent %+v, then %+v, and names %v", first, second, w.lost)
	}
}

func TestMaxHold_WaitForSecondLock_DoesNotCount_Long(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	l := rival(t, url)
	h := take(t, l, "z")
	p := start(t, url, daily(firstDay, "cat", "--lock=z", "--wait=5m", "--max-hold=5s")...)
	poll(t, "the job has its own lock", func() bool {
		all, _ := lock.Inspect(t.Context(), l, "n")
		return isHeld(all)
	})
	time.Sleep(2 * maxKillGrace) // what the Locker allows beyond --max-hold
	if err := release(h); err != nil {
		t.Fatal(err)
	}
	p.mustEnd(exitLost)
	if !strings.Contains(p.errors(), "exceeded --max-hold 5s") {
		t.Errorf("standard error: %s", p.errors())
	}
}
