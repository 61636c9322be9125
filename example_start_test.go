package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/memory"
)

// A test of code that takes locks needs no server: it has a store of its own.
func ExampleNew() {
	locker, err := lock.New(memory.NewStore())
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	h, err := locker.Acquire(context.Background(), "report")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(h.Name(), h.Release(context.Background()))
	// Output: report <nil>
}

// Every host has a timer for this job. The second one's clock is a little behind,
// and it finds the lock held although the job has ended.
func ExampleMinHold() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("min-hold"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	for _, host := range []string{"host-1", "host-2"} {
		err := lock.TryDo(ctx, locker, "nightly", func(context.Context, *lock.Handle) error {
			fmt.Println("runs on", host)
			return nil
		}, lock.MinHold(30*time.Second))
		if errors.Is(err, lock.ErrHeld) {
			fmt.Println("skipped on", host)
		}
	}
	// Output:
	// runs on host-1
	// skipped on host-2
}

// The work may take as long as it wants, but nobody waits for it for more than a second.
func ExampleMaxWait() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("max-wait"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	h, err := locker.Acquire(ctx, "sku:42")
	if err != nil {
		log.Fatal(err)
	}
	defer h.Release(ctx)

	_, err = locker.Acquire(ctx, "sku:42", lock.MaxWait(time.Second))
	fmt.Println(errors.Is(err, lock.ErrHeld))
	// Output: true
}

// Join gives work that belongs to a request a ctx that also ends with the lock.
func ExampleHandle_Join() {
	request, leave := context.WithCancel(context.Background())
	locker, err := lock.Open(request, lockURL("join"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	h, err := locker.Acquire(request, "sku:42")
	if err != nil {
		log.Fatal(err)
	}
	defer h.Release(request) // frees the lock although the request has ended

	ctx, cancel := h.Join(request)
	defer cancel()
	leave() // the user closes the page
	<-ctx.Done()
	fmt.Println(ctx.Err(), "and the lock is still held:", h.Err() == nil)
	// Output: context canceled and the lock is still held: true
}

// Who has the lock?
func ExampleInspect() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("inspect"), lock.Owner("web-1"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	err = lock.Do(ctx, locker, "sku:42", func(ctx context.Context, _ *lock.Handle) error {
		entries, err := lock.Inspect(ctx, locker, "sku:42")
		for _, e := range entries {
			fmt.Println(e.Name, "is held by", e.Owner)
		}
		return err
	})
	fmt.Println("error:", err)
	// Output:
	// sku:42 is held by web-1
	// error: <nil>
}

// An Observer counts what a dashboard shows.
func ExampleObserve() {
	ctx := context.Background()
	var mu sync.Mutex
	holds := make(map[string]int)
	locker, err := lock.Open(ctx, lockURL("observe"), lock.Observe(func(_ context.Context, e lock.Event) {
		mu.Lock()
		defer mu.Unlock()
		if e.Kind == lock.EventHold {
			holds[e.Name]++ // e.Took is how long
		}
	}))
	if err != nil {
		log.Fatal(err)
	}
	for range 3 {
		if err := lock.Do(ctx, locker, "sku:42", func(context.Context, *lock.Handle) error { return nil }); err != nil {
			log.Fatal(err)
		}
	}
	if err := locker.Close(); err != nil {
		log.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	fmt.Println(holds["sku:42"], "holds of sku:42")
	// Output: 3 holds of sku:42
}
