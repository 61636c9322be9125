package apitest

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestAcquire_GrantJustBelowTheTTL_IsRenewedFirst(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, edited{f, func(c *driver.Claim) {
			if c.Op == driver.Take {
				c.Left = c.TTL - time.Millisecond // as etcd answers after an election
			}
		}})
		must(t, l)
		if _, renewals, _ := f.counts(); renewals != 1 {
			t.Errorf("%d renewals before Acquire returned, want 1", renewals)
		}
	})
}

func TestTryAcquire_GrantHasJustExpired_IsRefusedAlthoughARenewalWouldSucceed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, edited{newFake(), func(c *driver.Claim) {
			if c.Op == driver.Take {
				c.From = c.Sent.Add(-c.TTL)
			}
		}})
		_, err := l.TryAcquire(t.Context(), "n")
		wantErr(t, "TryAcquire", err, lock.ErrUnavailable)
	})
}

func TestTryAcquire_GrantWithoutToken_TokenBaseIsNoSubstitute(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.guarantees.Fencing = lock.FencingDurable
		l, _ := on(t, edited{f, func(c *driver.Claim) { c.Token = 0 }}, lock.TokenBase(100))
		_, err := l.TryAcquire(t.Context(), "n", lock.WithToken())
		wantErr(t, "TryAcquire", err, lock.ErrNoToken)
	})
}

func TestRenew_AnswerIsNoGrant_TrustRunsOut(t *testing.T) {
	for _, state := range []driver.State{driver.Unknown, driver.Held, driver.Queued} {
		virtualtime.Test(t, func(t *testing.T) {
			l, _ := on(t, edited{newFake(), func(c *driver.Claim) {
				if c.Op == driver.Renew {
					c.Answer = driver.Answer{State: state}
				}
			}})
			h := must(t, l)
			wantErr(t, fmt.Sprint("Confirm with state ", state), h.Confirm(t.Context()), lock.ErrUnavailable)
			time.Sleep(lock.DefaultTTL)
			wantErr(t, fmt.Sprint("Err with state ", state), h.Err(), lock.ErrLost)
		})
	}
}
