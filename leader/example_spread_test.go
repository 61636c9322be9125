package leader_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

// Three goroutines stand for the replicas of a service.
func ExampleSpread() {
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	shards := []string{"shard-1", "shard-2", "shard-3", "shard-4", "shard-5", "shard-6"}

	var mu sync.Mutex
	working := map[string]int{}
	var even sync.Once
	count := func(replica string, change int) {
		mu.Lock()
		defer mu.Unlock()
		working[replica] += change
		if working["a"] == 2 && working["b"] == 2 && working["c"] == 2 {
			even.Do(func() { fmt.Println(working) })
			stop()
		}
	}

	var replicas sync.WaitGroup
	for _, replica := range []string{"a", "b", "c"} {
		replicas.Go(func() {
			locker, err := lock.Open(ctx, "memory://spread") // os.Getenv("LOCK_URL")
			if err != nil {
				log.Fatal(err)
			}
			defer locker.Close()

			err = leader.Spread(ctx, locker, "consumers", shards, func(ctx context.Context, _ string, _ leader.Term) error {
				count(replica, 1)
				defer count(replica, -1)
				<-ctx.Done() // consume the shard until then
				return nil
			})
			if err != nil {
				log.Print(err)
			}
		})
	}
	replicas.Wait()
	// Output: map[a:2 b:2 c:2]
}
