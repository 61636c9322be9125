package evaluate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// A long wait does not show that a store is dead: it may be slow, or the lock's holder may have
// been killed. So while a measurement gets no lock, a watchdog asks the store for a free one.
const (
	// probeInterval is how long a measurement may go without a lock before the store is probed.
	probeInterval = time.Second
	// probeTimeout is how long a store may be unavailable before it is given up.
	probeTimeout = 6 * time.Second
	// grantTimeout, plus two TTLs, limits the time without a lock on a store that does answer.
	grantTimeout = 45 * time.Second
)

// run reports whether the measurement succeeded.
func (b *benchmark) run(ctx context.Context, measure func(context.Context) error) bool {
	if b.givenUp != nil || ctx.Err() != nil {
		return false
	}
	measuring, stop := context.WithCancel(ctx)
	defer stop()
	verdict := make(chan error, 1)
	go func() {
		verdict <- b.watch(ctx, measuring)
		stop()
	}()
	err := measure(measuring)
	stop()
	b.givenUp = <-verdict
	if err != nil {
		b.result.Failed = err
	}
	return err == nil
}

// watch returns why the store must be given up, or nil once measuring has ended. It finishes a
// probe that is under way then.
func (b *benchmark) watch(ctx, measuring context.Context) error {
	grants, since := b.grants.Load(), time.Now()
	for backoff.Sleep(measuring, probeInterval) {
		var err error
		if b.grants.Load() == grants {
			err = b.probe(ctx)
		}
		switch now, waited := b.grants.Load(), time.Since(since); {
		case now != grants:
			grants, since = now, time.Now()
		case err != nil:
			return err
		case waited > grantTimeout+2*b.result.TTL:
			return fmt.Errorf("gave up after %v without a lock: %w", waited.Round(time.Second), context.DeadlineExceeded)
		}
	}
	return nil
}

// probeAll finds the stores that are dead from the start, all in one probeTimeout.
func probeAll(ctx context.Context, all []*benchmark) {
	var probes sync.WaitGroup
	for _, b := range all {
		if b.givenUp == nil {
			probes.Go(func() { b.givenUp = b.probe(ctx) })
		}
	}
	probes.Wait()
}

// probe returns an error if the Locker or its peer cannot use the store.
func (b *benchmark) probe(ctx context.Context) error {
	for client := range b.lockers {
		if err := b.awaitAnswer(ctx, client); err != nil {
			return err
		}
	}
	return nil
}

// awaitAnswer waits through an outage, but not after a refusal, such as that of the TTL.
func (b *benchmark) awaitAnswer(ctx context.Context, client int) error {
	limited, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var outage error
	for {
		h, err := b.lockers[client].TryAcquire(limited, b.Prefix+"probe/"+strconv.Itoa(client), b.options()...)
		switch {
		case err == nil:
			_ = h.Release(ctx) // the next probe finds a new outage
			return nil
		case errors.Is(err, lock.ErrHeld): // by an earlier probe
			return nil
		case limited.Err() != nil:
			return fmt.Errorf("gave up after %v: %w", probeTimeout, cmp.Or(outage, err)) // an earlier error has the cause
		case !errors.Is(err, lock.ErrUnavailable):
			return err
		}
		outage = err
		backoff.Sleep(limited, probeInterval/4)
	}
}
