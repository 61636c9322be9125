package waitqueue

import (
	"container/list"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// block appends a waiter that has no goroutine.
func (q *Queue) block(arrived time.Time) *list.Element {
	return q.blocked.PushBack(&Waiter{queue: q, ready: make(chan struct{}), arrived: arrived})
}

func TestFirstSince_RandomChanges_FindsWhatAScanFinds(t *testing.T) {
	var q Queue
	var places []*list.Element
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	for step := range 5000 {
		for len(places) < 20 {
			now = now.Add(time.Duration(random.IntN(3))) // some arrive together
			places = append(places, q.block(now))
		}
		since := now.Add(time.Duration(5 - random.IntN(60)))
		want := slices.IndexFunc(places, func(e *list.Element) bool { return !e.Value.(*Waiter).arrived.Before(since) })
		if want < 0 {
			want = len(places) - 1
		}
		if got := slices.Index(places, q.firstSinceLocked(since)); got != want {
			t.Fatalf("step %d: found waiter %d, want %d", step, got, want)
		}
		gone := []int{0, want, random.IntN(len(places))}[random.IntN(3)]
		q.removeLocked(places[gone])
		places = slices.Delete(places, gone, gone+1)
	}
}

// overloaded returns a queue whose n waiters have arrived evenly over its timeout.
func overloaded(n int) *Queue {
	q := &Queue{all: new(Queues), active: 1, timeout: 24 * time.Hour, passes: n}
	now := time.Now()
	for i := n; i > 0; i-- {
		q.block(now.Add(-q.timeout / time.Duration(n) * time.Duration(i)))
	}
	return q
}

// If each pass had to scan the queue, this would take minutes instead of a fraction of a second.
func TestLeave_ManyWaiters_NoScan(t *testing.T) {
	const waiters = 400_000
	q := overloaded(waiters)
	oldest := q.oldestLocked()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range waiters / 2 {
		q.Leave()
		if ctx.Err() != nil {
			t.Fatalf("only %d waiters have passed", i)
		}
	}
	if q.oldestLocked() != oldest {
		t.Error("the oldest waiter was not passed")
	}
}

// BenchmarkLeave measures a hand-off to a waiter that passes half of the others.
func BenchmarkLeave(b *testing.B) {
	for _, waiters := range []int{10, 10_000} {
		b.Run(fmt.Sprint("waiters=", waiters), func(b *testing.B) {
			q := overloaded(waiters)
			for b.Loop() {
				q.passes++
				q.block(time.Now())
				q.Leave()
			}
		})
	}
}
