// Job runs under a lock in the store at LOCK_URL, and checks that it is alone.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/interlock-go/lock"
)

func main() {
	holder, other := open(), open()
	err := lock.Do(context.Background(), holder, "nightly", func(ctx context.Context, _ *lock.Handle) error {
		if _, err := other.TryAcquire(context.Background(), "nightly"); !errors.Is(err, lock.ErrHeld) {
			return fmt.Errorf("a second locker got %v, want ErrHeld", err)
		}
		fmt.Println("ran alone")
		return ctx.Err()
	})
	if err := errors.Join(err, holder.Close(), other.Close()); err != nil {
		log.Fatal(err)
	}
}

func open() lock.Locker {
	locker, err := lock.Open(context.Background(), os.Getenv("LOCK_URL"))
	if err != nil {
		log.Fatal(err)
	}
	return locker
}
