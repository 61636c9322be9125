package main

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// options returns the settings of the Locker.
func (o *runOptions) options(r *reporter, renewed chan<- struct{}) []lock.SetupOption {
	opts := []lock.SetupOption{lock.Observe(func(_ context.Context, e lock.Event) {
		if e.Kind == lock.EventRenew {
			select {
			case renewed <- struct{}{}:
			default:
			}
		}
	}), lock.Logger(r.logger())}
	if o.ttl > 0 {
		opts = append(opts, lock.TTL(o.ttl))
	}
	if o.minHold > 0 {
		opts = append(opts, lock.MinHold(o.minHold))
	}
	if o.maxHold > 0 {
		// The job enforces the limit, and needs the lock while COMMAND shuts down. The
		// Locker's limit matters only for a COMMAND that cannot be killed.
		const shutdown = 2 * maxKillGrace
		opts = append(opts, lock.MaxHold(min(o.maxHold, math.MaxInt64-shutdown)+shutdown))
	}
	if o.owner != "" {
		opts = append(opts, lock.Owner(o.owner))
	}
	return opts
}

// attemptTimeout limits opening a store, and each request. It leaves time for several DNS
// look-ups, which take 5 s each if the first nameserver is down.
const attemptTimeout = 30 * time.Second

// acquire opens the store and takes the lock. However short --wait is, it makes one
// complete attempt.
func (o *runOptions) acquire(ctx context.Context, r *reporter, name string, opts []lock.SetupOption) (lock.Locker, *lock.Handle, error) {
	deadline := time.Now().Add(o.wait.d)
	locker, err := o.open(ctx, r, deadline, opts)
	if err == nil && o.skipIfDone > 0 {
		err = o.marker(locker, name).validate()
	}
	if err != nil {
		return locker, nil, err
	}
	var own []lock.Option
	if o.slots != 1 {
		own = append(own, lock.Slots(o.slots))
	} else if locker.Guarantees().Fencing > lock.FencingNone {
		own = append(own, lock.WithToken())
	}
	why := slowStore
	if o.wait.set {
		why = lockReason(locker, name)
	}
	defer r.await(plainText(name), why)()
	// A wait that ends before the store's first reply looks like an outage, so try first.
	var first error
	if !o.wait.forever && time.Until(deadline) < shortWait {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		h, err := locker.TryAcquire(attempt, name, own...)
		if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) || time.Until(deadline) <= 0 {
			return locker, h, err
		}
		if time.Until(deadline) < time.Second {
			first = err // still current when the wait ends
		}
	}
	if !o.wait.forever {
		own = append(own, lock.MaxWait(max(time.Until(deadline), time.Millisecond)))
	}
	h, err := locker.Acquire(ctx, name, own...)
	if first != nil && errors.Is(err, lock.ErrUnavailable) {
		err = first
	}
	return locker, h, err
}

// shortWait is a --wait that one request with a slow DNS look-up may use up.
const shortWait = 8 * time.Second

// lockReason asks the store who has the lock name.
func lockReason(l lock.Locker, name string) reasonFunc {
	return func(ctx context.Context, waited time.Duration) waitReason {
		ctx, cancel := context.WithTimeout(ctx, slowAnswer)
		defer cancel()
		switch all, err := lock.Inspect(ctx, l, name); {
		case errors.Is(err, lock.ErrUnavailable):
			return outage(cmp.Or(errors.Unwrap(err), err)) // without "inspect"
		case isHeld(all):
			return waitReason{text: heldBy(all[0]), id: all[0].ID}
		case waited < slowAnswer:
			return waitReason{}
		}
		return waitReason{text: "not granted yet"}
	}
}

// open opens the store. With --wait it keeps trying while the store is down.
func (o *runOptions) open(ctx context.Context, r *reporter, deadline time.Time, opts []lock.SetupOption) (lock.Locker, error) {
	var failure atomic.Pointer[error]
	defer r.await("the store", func(ctx context.Context, waited time.Duration) waitReason {
		if err := failure.Load(); err != nil {
			return outage(*err)
		}
		return slowStore(ctx, waited)
	})()
	retry := backoff.Exponential{Min: 100 * time.Millisecond, Max: 500 * time.Millisecond}
	for {
		locker, err := dialStore(ctx, o.url, opts...)
		if !errors.Is(err, lock.ErrUnavailable) || !o.wait.forever && time.Until(deadline) <= 0 {
			return locker, err
		}
		failure.Store(&err)
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(retry.Next()):
		}
	}
}

// notAcquired reports why the lock was not acquired, and returns the exit code.
func notAcquired(r *reporter, cmd *cobra.Command, err error) int {
	switch {
	case errors.Is(err, lock.ErrHeld):
		r.skipped("held", err.Error())
		return exitHeld
	case isMisuse(err):
		return r.misuse(cmd, err)
	}
	r.fail("unavailable", err.Error())
	return exitUnavailable
}

// isMisuse reports whether the user asked for something that is invalid, or that the store lacks.
func isMisuse(err error) bool {
	return errors.Is(err, lock.ErrInvalid) || errors.Is(err, lock.ErrUnsupported) || errors.Is(err, lock.ErrNoToken)
}

// waitFlag is a duration or "forever".
type waitFlag struct {
	set, forever bool
	d            time.Duration
}

func (w *waitFlag) Set(s string) error {
	*w = waitFlag{set: true, forever: s == "forever"}
	if w.forever {
		return nil
	}
	d, err := time.ParseDuration(s)
	if err != nil || d < 0 {
		return errors.New(`expected a duration such as 30s, or "forever"`)
	}
	w.d = d
	return nil
}

func (w *waitFlag) String() string {
	switch {
	case w.forever:
		return "forever"
	case w.set:
		return w.d.String()
	}
	return ""
}

func (w *waitFlag) Type() string { return "duration" }
