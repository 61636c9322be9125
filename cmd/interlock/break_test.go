//go:build unix

package main

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// breakClient is one process's connection to a memory store.
type breakClient struct {
	*memstore.Store

	locker       lock.Locker
	cutOff       atomic.Bool
	beforeRevoke func()
}

func newBreakClient(t *testing.T, s *memstore.Store, opts ...lock.SetupOption) *breakClient {
	t.Helper()
	c := &breakClient{Store: s, beforeRevoke: func() {}}
	var err error
	c.locker, err = lock.New(c, opts...)
	expect.OK(t, err)
	t.Cleanup(func() { c.locker.Close() })
	return c
}

func (c *breakClient) Do(ctx context.Context, claims []*driver.Claim) {
	if !c.cutOff.Load() {
		c.Store.Do(ctx, claims)
	}
}

func (c *breakClient) Inspect(ctx context.Context, name string) ([]lock.Entry, error) {
	if c.cutOff.Load() {
		return nil, driver.ErrUnavailable
	}
	return c.Store.Inspect(ctx, name)
}

func (c *breakClient) Revoke(ctx context.Context, e lock.Entry) error {
	c.beforeRevoke()
	return c.Store.Revoke(ctx, e)
}

// breakOwn is break --owner "run 1" n.
func (c *breakClient) breakOwn(ctx context.Context) (code int, output string, err error) {
	cmd, out := new(cobra.Command), new(strings.Builder)
	cmd.SetOut(out)
	cmd.SetErr(out)
	code, err = (&breakOptions{owner: "run 1"}).breakLock(ctx, cmd, c.locker, "n")
	return code, out.String(), err
}

func holdAs(t *testing.T, l lock.Locker, owner string, opts ...lock.Option) *lock.Handle {
	t.Helper()
	h, err := l.TryAcquire(t.Context(), "n", append(opts, lock.Owner(owner))...)
	expect.OK(t, err)
	return h
}

// stuckDeploy is a step that works under a ticket, and the operator who breaks its lock.
type stuckDeploy struct {
	step, operator *breakClient
	ticket         string
}

// breakInVain runs a break that ends early, and replaces its process.
func (d *stuckDeploy) breakInVain(ctx context.Context, t *testing.T, want error) {
	t.Helper()
	if _, out, err := d.operator.breakOwn(ctx); !errors.Is(err, want) || !strings.Contains(out, "repeat break") {
		t.Errorf("%v, want %v and advice\n%s", err, want, out)
	}
	d.operator.locker.Close()
	d.operator = newBreakClient(t, d.step.Store)
}

func TestBreak_TicketInUse_FreesAfterTheStepsTTL(t *testing.T) {
	const ttl = 5 * time.Minute
	for name, prepare := range map[string]func(*testing.T, *stuckDeploy){
		"step is dead":          func(*testing.T, *stuckDeploy) {},
		"step ignores the loss": func(_ *testing.T, d *stuckDeploy) { d.step.cutOff.Store(false) },
		"another step waits": func(t *testing.T, d *stuckDeploy) {
			next, resumed := newBreakClient(t, d.step.Store), make(chan error, 1)
			go func() {
				_, err := lock.Resume(t.Context(), next.locker, d.ticket, lock.MaxWait(2*ttl))
				resumed <- err
			}()
			t.Cleanup(func() {
				if err := <-resumed; !errors.Is(err, lock.ErrLost) {
					t.Errorf("the waiting step: %v, want ErrLost", err)
				}
			})
		},
		"short outage": func(_ *testing.T, d *stuckDeploy) {
			time.AfterFunc(time.Minute, func() { d.operator.cutOff.Store(true) })
			time.AfterFunc(time.Minute+breakOutageTimeout/2, func() { d.operator.cutOff.Store(false) })
		},
		"repeated after a long outage": func(t *testing.T, d *stuckDeploy) {
			first := d.operator
			time.AfterFunc(time.Second, func() { first.cutOff.Store(true) })
			d.breakInVain(t.Context(), t, lock.ErrUnavailable)
		},
		"repeated after a signal": func(t *testing.T, d *stuckDeploy) {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(1200*time.Millisecond, cancel)
			d.breakInVain(ctx, t, context.Canceled)
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				s, began := memstore.New(), time.Now()
				d := &stuckDeploy{step: newBreakClient(t, s, lock.TTL(ttl)), operator: newBreakClient(t, s)}
				var err error
				d.ticket, err = holdAs(t, d.step.locker, "run 1", lock.Detachable()).Detach(t.Context(), time.Hour)
				expect.OK(t, err)
				_, err = lock.Resume(t.Context(), d.step.locker, d.ticket)
				expect.OK(t, err)
				d.step.cutOff.Store(true)
				prepare(t, d)
				code, out, err := d.operator.breakOwn(t.Context())
				if took := time.Since(began); code != 0 || err != nil || took < ttl || took > ttl+2*time.Second {
					t.Fatalf("exit code %d, %v after %v; want 0 after %v\n%s", code, err, took, ttl, out)
				}
				holdAs(t, d.operator.locker, "run 2")
				time.Sleep(time.Minute) // for the step that waits
			})
		})
	}
}

func TestBreakOwner_HolderChanges_LeavesTheNext(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := newBreakClient(t, memstore.New())
		h := holdAs(t, c.locker, "run 1")
		c.beforeRevoke = func() {
			expect.OK(t, h.Release(t.Context()))
			h = holdAs(t, c.locker, "run 2")
		}
		if code, out, err := c.breakOwn(t.Context()); code != exitcode.Held || err != nil {
			t.Errorf("exit code %d, %v\n%s", code, err, out)
		}
		time.Sleep(lock.DefaultTTL)
		expect.OK(t, h.Err())
	})
}

func TestBreakOwner_SeveralHolders_RevokesOnlyItsOwn(t *testing.T) {
	for _, kind := range []lock.Option{lock.Shared(), lock.Slots(5)} {
		virtualtime.Test(t, func(t *testing.T) {
			c, owners := newBreakClient(t, memstore.New()), map[*lock.Handle]string{}
			for _, owner := range []string{"run 10", "run 1", "Run 1", "run 1", ""} {
				owners[holdAs(t, c.locker, owner, kind)] = owner
			}
			if code, out, err := c.breakOwn(t.Context()); code != 0 || err != nil {
				t.Errorf("exit code %d, %v\n%s", code, err, out)
			}
			for h, owner := range owners {
				if (h.Err() != nil) != (owner == "run 1") {
					t.Errorf("%q: %v", owner, h)
				}
			}
		})
	}
}

// slow answers Inspect with a holder that has released its slot meanwhile.
type slow struct {
	*memstore.Store
	gone []lock.Entry
}

func (s *slow) Inspect(ctx context.Context, name string) ([]lock.Entry, error) {
	all, err := s.Store.Inspect(ctx, name)
	all, s.gone = append(s.gone, all...), nil
	return all, err
}

// Break takes a semaphore away from all its holders, though one has released it meanwhile.
func TestBreakOfSlots(t *testing.T) {
	s := &slow{Store: memstore.New()}
	l, err := lock.New(s)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var had []*lock.Handle
	for range 3 {
		h, err := l.Acquire(expect.Context(t), "n", lock.Slots(3), lock.TTL(6*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		had = append(had, h)
	}
	all, err := lock.Inspect(t.Context(), l, "n")
	if err != nil {
		t.Fatal(err)
	}
	s.gone = all[:1]
	if err := had[0].Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, h := range had[1:] {
		context.AfterFunc(h.Context(), func() { _ = h.Release(context.Background()) })
	}
	cmd, out := new(cobra.Command), new(strings.Builder)
	cmd.SetOut(out)
	cmd.SetErr(out)
	if code, err := (&breakOptions{yes: true}).breakLock(t.Context(), cmd, l, "n"); code != 0 || err != nil || had[1].Err() == nil || had[2].Err() == nil {
		t.Errorf("exit code %d, %v; the holders: %v, %v\n%s", code, err, had[1].Err(), had[2].Err(), out)
	}
	s.gone = all
	if code, err := (&breakOptions{yes: true}).breakLock(t.Context(), cmd, l, "n"); code != exitcode.Free || err != nil {
		t.Errorf("all holders have released it meanwhile: exit code %d, %v", code, err)
	}
}

// renewsOnceMore shows a holder as etcd does: the renewal that finds the revocation starts the TTL anew.
type renewsOnceMore struct {
	*memstore.Store

	ttl     time.Duration
	renewal time.Time
}

func (s *renewsOnceMore) Revoke(context.Context, lock.Entry) error { return nil }

func (s *renewsOnceMore) Inspect(_ context.Context, name string) ([]lock.Entry, error) {
	left := time.Until(s.renewal.Add(s.ttl))
	if time.Now().Before(s.renewal) {
		left -= s.ttl / 3
	}
	if left <= 0 {
		return nil, nil
	}
	return []lock.Entry{{Name: name, ID: "1", Owner: "run 1", Left: left}}, nil
}

func TestBreak_StuckHolderRenewsOnceMore_WaitsForItsExpiry(t *testing.T) {
	for _, ttl := range []time.Duration{lock.DefaultTTL, 10 * time.Minute} {
		for _, untilRenewal := range []time.Duration{time.Second, ttl / 3} {
			virtualtime.Test(t, func(t *testing.T) {
				l, err := lock.New(&renewsOnceMore{memstore.New(), ttl, time.Now().Add(untilRenewal)})
				expect.OK(t, err)
				defer l.Close()
				if code, out, err := (&breakClient{locker: l}).breakOwn(t.Context()); code != 0 || err != nil {
					t.Errorf("TTL %v, renewal in %v: exit code %d, %v\n%s", ttl, untilRenewal, code, err, out)
				}
			})
		}
	}
}
