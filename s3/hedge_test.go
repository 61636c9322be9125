package s3

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// confirmLate applies each write at once, and confirms it 1.5 s later. Conflicts are quick.
func (m *mock) confirmLate() {
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		m.serve(w, r)
		if r.Method == http.MethodPut && w.Header().Get("ETag") != "" {
			time.Sleep(1500 * time.Millisecond)
		}
		return true
	})
}

func TestRenew_ConfirmedLateIsWrittenOnce(t *testing.T) {
	for _, overwritten := range []bool{false, true} {
		inMemory(t, func(t *testing.T, m *memoryMock) {
			h, err := m.mustOpen(t).Acquire(expect.Context(t), "name", lock.Shared())
			expect.OK(t, err)
			fellow := m.mustOpen(t)
			m.confirmLate()
			if overwritten {
				time.AfterFunc(10*time.Millisecond, func() { fellow.Acquire(t.Context(), "name", lock.Shared()) })
			}
			began := time.Now()
			if err := h.Confirm(expect.Context(t)); err != nil || time.Since(began) > 1520*time.Millisecond {
				t.Errorf("a renewal took %v: %v", time.Since(began), err)
			}
			m.puts.Store(0)
			time.Sleep(2 * time.Minute)
			if h.Err() != nil || !overwritten && m.puts.Load() > 18 {
				t.Errorf("12 renewals took %d PUTs: %v", m.puts.Load(), h.Err())
			}
		})
	}
}

func TestRenew_SlowServerGetsFewCopies(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		l := m.mustOpen(t)
		var held []*lock.Handle
		for i := range 16 {
			h, err := l.Acquire(expect.Context(t), fmt.Sprint(i), lock.TTL(time.Hour))
			expect.OK(t, err)
			held = append(held, h)
		}
		m.setFault(func(http.ResponseWriter, *http.Request) bool {
			time.Sleep(time.Second)
			return false
		})
		for _, most := range []int64{16 + 3, 16, 16} {
			m.puts.Store(0)
			var wg sync.WaitGroup
			for _, h := range held {
				wg.Go(func() {
					if err := h.Confirm(expect.Context(t)); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			if m.puts.Load() > most {
				t.Errorf("16 renewals took %d PUTs, want at most %d", m.puts.Load(), most)
			}
		}
	})
}

func TestRenew_DelayedAndOvertakenStartsOverAtOnce(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		h, err := m.mustOpen(t).Acquire(expect.Context(t), "name", lock.Shared())
		expect.OK(t, err)
		time.Sleep(2 * time.Second)
		_, err = m.mustOpen(t).Acquire(expect.Context(t), "name", lock.Shared())
		expect.OK(t, err)
		var delayed atomic.Bool
		m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut && !delayed.Swap(true) {
				time.Sleep(time.Second)
			}
			return false
		})
		began := time.Now()
		if err := h.Confirm(expect.Context(t)); err != nil || time.Since(began) > 200*time.Millisecond {
			t.Errorf("a renewal took %v: %v", time.Since(began), err)
		}
	})
}

// SeaweedFS lets a write sleep for two seconds if it overlaps another, as the copies of a slow one do.
func TestRenew_AfterOneSlowWrite_IsStillHedged(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		h, err := m.mustOpen(t).Acquire(expect.Context(t), "name")
		expect.OK(t, err)
		renew := func(original, copies time.Duration) time.Duration {
			time.Sleep(2 * time.Second) // so that there is something to write
			var sent atomic.Bool
			m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
				switch {
				case r.Method != http.MethodPut:
				case sent.Swap(true):
					time.Sleep(copies)
				default:
					time.Sleep(original)
				}
				return false
			})
			began := time.Now()
			expect.OK(t, h.Confirm(expect.Context(t)))
			if !sent.Load() {
				t.Fatal("nothing was written")
			}
			return time.Since(began)
		}
		renew(600*time.Millisecond, time.Second)
		renew(0, 0)
		if took := renew(time.Second, 0); took > 300*time.Millisecond {
			t.Errorf("a renewal took %v", took)
		}
	})
}

func TestRenew_DelayedAndOvertakenByOwnRenewal_StartsOverAtOnce(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		h, err := m.mustOpen(t).Acquire(expect.Context(t), "name")
		expect.OK(t, err)
		time.Sleep(2 * time.Second)
		var delayed atomic.Bool
		m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut && !delayed.Swap(true) {
				time.Sleep(2 * time.Second)
			}
			return false
		})
		second := make(chan error, 1)
		time.AfterFunc(10*time.Millisecond, func() { second <- h.Confirm(expect.Context(t)) })
		began := time.Now()
		if err := h.Confirm(expect.Context(t)); err != nil || time.Since(began) > 200*time.Millisecond {
			t.Errorf("a renewal took %v: %v", time.Since(began), err)
		}
		expect.OK(t, <-second)
	})
}
