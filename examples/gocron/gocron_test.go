package gocron

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/memory"
	"github.com/interlock-go/lock/once"
)

// Three instances run for ten minutes. In each period the first attempt fails.
func TestJob_FirstAttemptFails(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		attempts := map[time.Time]int{}
		job := func(_ context.Context, r once.Run) error {
			time.Sleep(20 * time.Second)
			mu.Lock()
			defer mu.Unlock()
			if attempts[r.Scheduled]++; attempts[r.Scheduled] == 1 {
				return errors.New("the mail server is down")
			}
			return nil
		}
		store, first := memory.NewStore(), time.Now().Add(time.Minute).UTC()
		for range 3 {
			locks, err := memory.New(t.Context(), store)
			if err != nil {
				t.Fatal(err)
			}
			defer locks.Close()
			s, err := gocron.NewScheduler()
			if err != nil {
				t.Fatal(err)
			}
			defer s.Shutdown()
			if _, err := s.NewJob(Job("* * * * *", locks, "mail", job)); err != nil {
				t.Fatal(err)
			}
			s.Start()
		}
		time.Sleep(10*time.Minute + 50*time.Second)
		mu.Lock()
		defer mu.Unlock()
		for minute := range 10 {
			if period := first.Add(time.Duration(minute) * time.Minute); attempts[period] != 2 {
				t.Errorf("%d attempts at %v, want a failure and a success", attempts[period], period)
			}
		}
	})
}
