package benchmarks

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// fiveBareClient reuses its goroutines, and leaves timeouts to the sockets: a new goroutine
// and Context for each request would flatter the libraries beside it.
type fiveBareClient struct {
	clients []*goredis.Client
	ttl     time.Duration
	jobs    chan func()
	last    atomic.Int64
}

type fiveBareHold struct {
	f    *fiveBareClient
	keys []string
	id   string
}

func openFiveBare(timeout time.Duration) func(context.Context, string, options) (client, error) {
	return func(_ context.Context, addrs string, o options) (client, error) {
		f := &fiveBareClient{ttl: o.ttl, jobs: make(chan func())}
		for addr := range strings.SplitSeq(addrs, ",") {
			f.clients = append(f.clients, goredis.NewClient(&goredis.Options{
				Addr: addr, PoolSize: o.poolSize(), ReadTimeout: timeout + 2*o.rtt, PoolTimeout: timeout + 2*o.rtt, MaxRetries: -1,
			}))
		}
		return f, nil
	}
}

// majority calls do for five servers at once, and returns with the third success.
func (f *fiveBareClient) majority(do func(*goredis.Client) error) (errs error) {
	answers := make(chan error, len(f.clients))
	for _, c := range f.clients {
		job := func() { answers <- do(c) }
		select {
		case f.jobs <- job:
		default:
			go func() {
				for next := job; next != nil; next = <-f.jobs {
					next()
				}
			}()
		}
	}
	good := 0
	for range f.clients {
		if err := <-answers; err != nil {
			errs = errors.Join(errs, err)
		} else if good++; good == 3 {
			return nil
		}
	}
	return errs
}

func (f *fiveBareClient) acquire(_ context.Context, name string) (hold, error) {
	// Each time another key: a server that is late may carry out SET after the release.
	id := strconv.FormatInt(f.last.Add(1), 10)
	h := &fiveBareHold{f, []string{name + ":" + id}, id}
	return h, f.majority(func(c *goredis.Client) error { return c.SetNX(context.Background(), h.keys[0], id, f.ttl).Err() })
}

func (h *fiveBareHold) Release(context.Context) error {
	return h.f.majority(func(c *goredis.Client) error {
		return compareAndDelete.Run(context.Background(), c, h.keys, h.id).Err()
	})
}

func (f *fiveBareClient) close() error {
	close(f.jobs)
	return closeAll(f.clients)
}
