package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/interlock-go/lock"
)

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
