package once_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/memory"
	"github.com/interlock-go/lock/once"
)

func ExampleLoop() {
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()
	locker, err := lock.Open(ctx, "memory://loop")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	err = once.Loop(ctx, locker, "report", once.Every(time.Hour), func(context.Context, once.Run) error {
		fmt.Println("building this hour's report")
		shutDown() // a service would go on until it gets a signal
		return nil
	})
	fmt.Println("error:", err)
	// Output:
	// building this hour's report
	// error: <nil>
}

func ExampleDo() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, "memory://once")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	night := time.Date(2026, time.November, 2, 3, 0, 0, 0, time.UTC)
	for _, host := range []string{"web-1", "web-2"} {
		err := once.Do(ctx, locker, "report", night, func(_ context.Context, r once.Run) error {
			fmt.Println(host, "builds the report of", r.Scheduled.Format(time.DateOnly))
			return nil
		})
		fmt.Println(host, "error:", err)
	}
	// Output:
	// web-1 builds the report of 2026-11-02
	// web-1 error: <nil>
	// web-2 error: <nil>
}

// Two backups are due at the same time. Each has its own record, and they run one after the other.
func ExampleLock() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, "memory://backups")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	midnight := time.Now().Truncate(24 * time.Hour)
	var jobs sync.WaitGroup
	for name, period := range map[string]time.Duration{"hourly-backup": time.Hour, "full-backup": 24 * time.Hour} {
		jobs.Go(func() {
			err := once.Do(ctx, locker, name, midnight, func(context.Context, once.Run) error {
				fmt.Println(name, "has the database to itself")
				return nil
			}, once.Every(period), once.Lock("db"), lock.MaxWait(period))
			if err != nil {
				fmt.Println(name, "failed:", err)
			}
		})
	}
	jobs.Wait()
	// Unordered output:
	// hourly-backup has the database to itself
	// full-backup has the database to itself
}
