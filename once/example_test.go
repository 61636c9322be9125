package once_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/memory"
	"github.com/interlock-go/lock/once"
)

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
