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

// The Context of a lock that is lost ends, and its cause says why.
func ExampleHandle_Context() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("loss"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	h, err := locker.Acquire(ctx, "sku:42", lock.MaxHold(20*time.Millisecond))
	if err != nil {
		log.Fatal(err)
	}
	<-h.Context().Done()
	lost, ok := errors.AsType[*lock.LostError](context.Cause(h.Context()))
	fmt.Println(ok, lost.Cause == lock.CauseMaxHold)
	fmt.Println(errors.Is(h.Release(ctx), lock.ErrLost))
	// Output:
	// true true
	// true
}

// Many may read at a time, and nobody reads while somebody writes.
func ExampleShared() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("shared"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	reader, err := locker.Acquire(ctx, "prices", lock.Shared())
	if err != nil {
		log.Fatal(err)
	}
	other, err := locker.TryAcquire(ctx, "prices", lock.Shared())
	fmt.Println("another reader:", err)
	_, err = locker.TryAcquire(ctx, "prices")
	fmt.Println("a writer is kept out:", errors.Is(err, lock.ErrHeld))
	fmt.Println(reader.Release(ctx), other.Release(ctx))
	// Output:
	// another reader: <nil>
	// a writer is kept out: true
	// <nil> <nil>
}

// No more than two of these calls are made at a time, by all processes together.
func ExampleSlots() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("slots"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	var calls sync.WaitGroup
	var mu sync.Mutex
	now, most := 0, 0
	count := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		now += n
		most = max(most, now)
	}
	for range 5 {
		calls.Go(func() {
			err := lock.Do(ctx, locker, "api.example.com", func(context.Context, *lock.Handle) error {
				count(1)
				time.Sleep(10 * time.Millisecond)
				count(-1)
				return nil
			}, lock.Slots(2))
			if err != nil {
				log.Fatal(err)
			}
		})
	}
	calls.Wait()
	fmt.Println("at most", most, "at a time")
	// Output: at most 2 at a time
}

// A transfer needs both accounts; the order in which they are named does not matter.
func ExampleAll() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("all"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	transfer := func(from, to string) error {
		accounts, err := lock.All(ctx, locker, []string{from, to}, lock.MaxWait(5*time.Second))
		if err != nil {
			return err // none of them is held
		}
		defer accounts.Release(ctx)
		ctx, cancel := accounts.Join(ctx) // ends when one of them is lost
		defer cancel()
		fmt.Println("from", accounts[0].Name(), "to", accounts[1].Name())
		return ctx.Err()
	}
	fmt.Println(transfer("account:7", "account:3"))
	fmt.Println(transfer("account:3", "account:7"))
	// Output:
	// from account:7 to account:3
	// <nil>
	// from account:3 to account:7
	// <nil>
}

func ExampleDoAll() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("do-all"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	err = lock.DoAll(ctx, locker, []string{"account:7", "account:3"}, func(ctx context.Context, accounts lock.Handles) error {
		if err := lock.Confirm(ctx); err != nil { // before a step that no fence protects
			return err
		}
		fmt.Println("from", accounts[0].Name(), "to", accounts[1].Name())
		return nil
	}, lock.MaxWait(5*time.Second))
	fmt.Println(err)
	// Output:
	// from account:7 to account:3
	// <nil>
}

func ExampleCheck() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	locker, err := lock.Open(ctx, lockURL("check"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	fmt.Println("ready:", lock.Check(ctx, locker) == nil)
	// Output: ready: true
}

func ExampleHandle_Detach() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("detach"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	// The first step of a pipeline takes the lock, and passes the ticket on.
	h, err := locker.TryAcquire(ctx, "deploy", lock.Detachable())
	if err != nil {
		log.Fatal(err)
	}
	ticket, err := h.Detach(ctx, time.Hour)
	if err != nil {
		log.Fatal(err)
	}

	// The last step releases it, usually in another process.
	if h, err = lock.Resume(ctx, locker, ticket); err != nil {
		log.Fatal(err)
	}
	fmt.Println("release:", h.Release(ctx))

	_, err = lock.Resume(ctx, locker, ticket)
	fmt.Println("stale:", errors.Is(err, lock.ErrLost))
	// Output:
	// release: <nil>
	// stale: true
}

// New is for a store that you have written or wrapped. Here it is one in memory.
func ExampleNew() {
	store, err := memory.NewBackend(memory.NewStore())
	if err != nil {
		log.Fatal(err)
	}
	locker, err := lock.New(store)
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

// A step in the middle of a pipeline works under the lock, and leaves it for the next step.
func ExampleResume() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("resume"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	first, err := locker.Acquire(ctx, "deploy", lock.Detachable())
	if err != nil {
		log.Fatal(err)
	}
	ticket, err := first.Detach(ctx, time.Hour)
	if err != nil {
		log.Fatal(err)
	}

	h, err := lock.Resume(ctx, locker, ticket) // usually in another process
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("working under", h.Name())
	next, err := h.Detach(ctx, time.Hour)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("same ticket:", next == ticket)
	// Output:
	// working under deploy
	// same ticket: true
}

// An operator takes a lock away from a holder that is stuck.
func ExampleBreak() {
	ctx := context.Background()
	locker, err := lock.Open(ctx, lockURL("break"))
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	stuck, err := locker.Acquire(ctx, "import")
	if err != nil {
		log.Fatal(err)
	}
	defer stuck.Release(ctx)

	entries, err := lock.Inspect(ctx, locker, "import")
	if err != nil {
		log.Fatal(err)
	}
	if err := lock.Break(ctx, locker, entries[0]); err != nil { // holders come before waiters
		log.Fatal(err)
	}
	fmt.Println("lost:", errors.Is(stuck.Confirm(ctx), lock.ErrLost)) // as the next renewal would find
	// Output: lost: true
}
