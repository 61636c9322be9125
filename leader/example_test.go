package leader_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
	_ "github.com/interlock-go/lock/memory" // or lock/all, for every URL scheme
)

func ExampleRun() {
	// In a service: signal.NotifyContext(context.Background(), syscall.SIGTERM)
	ctx, stop := context.WithCancel(context.Background())
	locker, err := lock.Open(ctx, "memory://leader") // os.Getenv("LOCK_URL")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	err = leader.Run(ctx, locker, "scheduler", func(ctx context.Context, t leader.Term) error {
		for tick := 1; ctx.Err() == nil; tick++ {
			fmt.Println("tick", tick, "with token", t.Token)
			if tick == 2 {
				stop() // a deploy
			}
			select {
			case <-time.After(10 * time.Millisecond):
			case <-ctx.Done():
			}
		}
		return nil
	}, leader.LockOptions(lock.TTL(15*time.Second)))
	fmt.Println("error:", err)
	// Output:
	// tick 1 with token 1
	// tick 2 with token 1
	// error: <nil>
}

func ExampleOf() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, "memory://status")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	status := func() {
		switch e, err := leader.Of(ctx, locker, "scheduler"); {
		case err != nil:
			fmt.Println("not known:", err)
		case e == nil:
			fmt.Println("nobody leads")
		default:
			fmt.Println(e.Owner, "leads")
		}
	}
	status()
	ctx, stop := context.WithCancel(ctx)
	err = leader.Run(ctx, locker, "scheduler", func(context.Context, leader.Term) error {
		status()
		stop()
		return nil
	}, leader.LockOptions(lock.Owner("web-1")))
	fmt.Println("error:", err)
	// Output:
	// nobody leads
	// web-1 leads
	// error: <nil>
}

func ExampleWatch() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, "memory://followers")
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	// Usually another process: a candidate whose label is its address.
	candidate := func() {
		_ = leader.Run(ctx, locker, "scheduler", func(ctx context.Context, _ leader.Term) error {
			<-ctx.Done()
			return nil
		}, leader.LockOptions(lock.Owner("web-1:8080")))
	}

	for e, err := range leader.Watch(ctx, locker, "scheduler") {
		switch {
		case err != nil: // the loop ends by itself if the error is permanent
			fmt.Println("not known:", err)
		case e == nil:
			fmt.Println("nobody leads")
			go candidate()
		default:
			fmt.Println("send requests to", e.Owner)
			return
		}
	}
	// Output:
	// nobody leads
	// send requests to web-1:8080
}
