package config_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	_ "github.com/interlock-go/lock/memory"
)

// The file has one entry, whose url is ${REPORTS_URL:-memory://reports}?ttl=15s.
func ExampleLoad() {
	c, err := config.Load("testdata/locks.yaml")
	if err != nil {
		log.Fatal(err)
	}
	set, err := c.Open(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	defer set.Close()
	reports, err := set.Locker("reports")
	if err != nil {
		log.Print(err)
		return
	}
	fmt.Println(reports.Guarantees().Backend)
	// Output: memory
}

// The configuration of a service says what each of its locks is for. Here it
// contradicts itself, and the service does not start.
func ExampleConfig_Open() {
	c := config.Config{Lockers: map[string]config.Entry{
		"reports": {URL: "memory://config", Purpose: config.Efficiency},
		"stock":   {URL: "memory://config", Purpose: config.Correctness},
	}}
	_, err := c.Open(context.Background())
	fmt.Println(errors.Is(err, lock.ErrNoToken))

	c.Lockers["stock"] = config.Entry{
		URL: "memory://config", Purpose: config.Correctness, Fencing: lock.FencingVolatile,
	}
	set, err := c.Open(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	defer set.Close()
	_, err = set.Fenced("stock")
	fmt.Println("error:", err)
	_, err = set.Locker("stock")
	fmt.Println(errors.Is(err, lock.ErrInvalid))
	// Output:
	// true
	// error: <nil>
	// true
}
