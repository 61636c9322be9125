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
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/memory"
)

// breakClient is one process's connection to a memory store.
type breakClient struct {
	*memory.Store

	locker       lock.Locker
	cutOff       atomic.Bool
	beforeRevoke func()
}

func newBreakClient(t *testing.T, s *memory.Store, opts ...lock.SetupOption) *breakClient {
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
				s, began := memory.NewStore(), time.Now()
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
		c := newBreakClient(t, memory.NewStore())
		h := holdAs(t, c.locker, "run 1")
		c.beforeRevoke = func() {
			expect.OK(t, h.Release(t.Context()))
			h = holdAs(t, c.locker, "run 2")
		}
		if code, out, err := c.breakOwn(t.Context()); code != exitHeld || err != nil {
			t.Errorf("exit code %d, %v\n%s", code, err, out)
		}
		time.Sleep(lock.DefaultTTL)
		expect.OK(t, h.Err())
	})
}

func TestBreakOwner_SeveralHolders_RevokesOnlyItsOwn(t *testing.T) {
	for _, kind := range []lock.Option{lock.Shared(), lock.Slots(5)} {
		virtualtime.Test(t, func(t *testing.T) {
			c, owners := newBreakClient(t, memory.NewStore()), map[*lock.Handle]string{}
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

func TestBreakOwner_NoMatch_RevokesNothing(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	mustPrint(t, exitFree, "n is not held", "break", "--url", url, "--owner=run 1", "n")
	holdAs(t, rival(t, url), "run 10")
	mustPrint(t, exitHeld, "held by run 10, not by run 1", "break", "--url", url, "--owner=run 1", "n")
	mustPrint(t, exitMisuse, "--owner", "break", "--url", url, "--yes", "--owner=", "n")
	mustPrint(t, exitMisuse, "at most 256", "break", "--url", url, "--owner="+strings.Repeat("x", 257), "n")
	mustPrint(t, 0, `"state":"held"`, "status", "--json", "--url", url, "n")
}

func TestBreakOwner_DuringAMove_LeavesOthers(t *testing.T) {
	t.Parallel()
	url := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	old, other := rival(t, url+"/1"), holdAs(t, rival(t, url+"/2"), "run 2")
	for _, order := range [][2]string{{"/1", "/2"}, {"/2", "/1"}} {
		ticket, err := holdAs(t, old, "run 1", lock.Detachable()).Detach(expect.Context(t), time.Hour)
		expect.OK(t, err)
		step := start(t, url+"/1?ttl=6s", "--ticket", ticket, "--", "sh", "-c", "echo ready; exec sleep 600")
		step.expect("ready")
		mustPrint(t, 0, "revoked from run 1", "break", "--url", url+order[0], "--second-url", url+order[1], "--owner=run 1", "n")
		step.mustEnd(exitLost)
		mustPrint(t, exitFree, "", "status", "--url", url+"/1", "n")
		expect.OK(t, other.Extend(expect.Context(t), other.TTL()))
	}
}
