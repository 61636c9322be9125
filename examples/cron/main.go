// Command cron runs a job once per period, although every host of a service has a timer
// for it. The hosts' clocks differ, and the job ends at once, so a host whose clock is behind
// finds the lock free. The record of package once tells it that the period has succeeded.
//
//	go run ./cron
//	LOCK_URL=redis://localhost:6379 go run ./cron
//
// It exits with 1 if the job ran twice in a period, or not at all. If the job is a command,
// `interlock run --once-per` does the same.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all" // the URL schemes of the root module
	"github.com/interlock-go/lock/once"
)

// schedule has the times of the job, and how much the hosts' clocks differ.
type schedule struct {
	period  time.Duration
	periods int
	skew    time.Duration // between the first host and the last
	hosts   int
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("cron: ")
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	url := os.Getenv("LOCK_URL")
	if url == "" {
		url = "memory://cron"
	}
	return demo(ctx, os.Stdout, url, schedule{period: time.Second, periods: 3, skew: 200 * time.Millisecond, hosts: 4})
}

// demo runs the schedule and prints on which host each period's job ran.
func demo(ctx context.Context, out io.Writer, url string, s schedule) error {
	var (
		mu  sync.Mutex
		ran = make([][]string, s.periods)
		wg  sync.WaitGroup
	)
	errs := make([]error, s.hosts)
	start := time.Now().Truncate(s.period).Add(s.period)
	for i := range s.hosts {
		name := fmt.Sprintf("host-%d", i+1)
		// Each host shares only the store with the others.
		locker, err := lock.Open(ctx, url, lock.Owner(name))
		if err != nil {
			return err
		}
		defer locker.Close()
		behind := s.skew * time.Duration(i) / time.Duration(max(s.hosts-1, 1))
		wg.Go(func() {
			for p := range s.periods {
				scheduled := start.Add(time.Duration(p) * s.period)
				select {
				case <-time.After(time.Until(scheduled) + behind):
				case <-ctx.Done():
					errs[i] = ctx.Err()
					return
				}
				err := once.Do(ctx, locker, "cron:demo", scheduled, func(context.Context, once.Run) error {
					mu.Lock()
					defer mu.Unlock()
					ran[p] = append(ran[p], name)
					return nil
				}, once.Every(s.period)) // once.Lock and once.StartWithin go here too
				if err != nil {
					errs[i] = fmt.Errorf("%s: %w", name, err)
					return
				}
			}
		})
	}
	wg.Wait()
	err := errors.Join(errs...)
	for p, hosts := range ran {
		fmt.Fprintf(out, "period %d: ran on %v\n", p+1, hosts)
		if len(hosts) != 1 {
			err = errors.Join(err, fmt.Errorf("period %d: the job ran %d times", p+1, len(hosts)))
		}
	}
	return err
}
