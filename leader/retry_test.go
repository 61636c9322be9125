package leader_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/locktest"
)

var errDatabase = errors.New("the database is down")

func TestRetryOnError_WorkKeepsFailing_LogsAndPausesLonger(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		l := locktest.New(t, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		terms := 0
		expect.OK(t, leader.Run(ctx, l, "job", func(context.Context, leader.Term) error {
			terms++
			return errDatabase
		}, leader.RetryOnError()))
		if logged := strings.Count(log.String(), errDatabase.Error()); terms != 12 || logged != terms {
			t.Errorf("%d terms and %d lines in a minute, want 12 of each:\n%s", terms, logged, &log)
		}
	})
}

func TestRetryOnError_OneCandidateFails_TheHealthyOneLeadsAndTheOtherStandsBy(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t, lock.Logger(slog.New(slog.DiscardHandler)))
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		var terms atomic.Int32
		ended := make(chan error)
		go func() {
			ended <- leader.Run(ctx, l, "job", func(ctx context.Context, _ leader.Term) error {
				if terms.Add(1) == 1 {
					time.Sleep(time.Second)
					return errDatabase
				}
				<-ctx.Done()
				return nil
			}, leader.RetryOnError())
		}()
		synctest.Wait()
		healthy, resign := context.WithTimeout(ctx, time.Minute)
		defer resign()
		began := time.Now()
		expect.OK(t, leader.Run(healthy, l.Another(), "job", func(ctx context.Context, _ leader.Term) error {
			if took := time.Since(began); took > 1100*time.Millisecond {
				t.Errorf("the healthy candidate leads after %v", took)
			}
			<-ctx.Done()
			return nil
		}))
		expect.OK(t, <-ended)
		if n := terms.Load(); n != 2 {
			t.Errorf("the candidate that failed had %d terms, want one before the other's and one after", n)
		}
	})
}

func TestRetryOnError_ErrorDuringShutdown_IsReturned(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		err := leader.Run(ctx, locktest.New(t), "job", func(context.Context, leader.Term) error {
			stop()
			return errDatabase
		}, leader.RetryOnError())
		if !errors.Is(err, errDatabase) {
			t.Errorf("got %v, want the work's error", err)
		}
	})
}

func TestLeader_MaxHold_CountsOnlyIfTheCallSetsIt(t *testing.T) {
	type work = func(context.Context, leader.Term) error
	for name, call := range map[string]func(context.Context, lock.Locker, work, leader.Option) error{
		"Run": func(ctx context.Context, l lock.Locker, w work, o leader.Option) error {
			return leader.Run(ctx, l, "job", w, o)
		},
		"Spread": func(ctx context.Context, l lock.Locker, w work, o leader.Option) error {
			return leader.Spread(ctx, l, "group", []string{"job"}, func(ctx context.Context, _ string, t leader.Term) error { return w(ctx, t) }, o)
		},
	} {
		for _, own := range [][]lock.Option{nil, {lock.MaxHold(time.Minute)}} {
			virtualtime.Test(t, func(t *testing.T) {
				ctx, stop := context.WithTimeout(t.Context(), 10*time.Minute)
				defer stop()
				var terms atomic.Int32
				expect.OK(t, call(ctx, locktest.New(t, lock.MaxHold(time.Minute)), func(ctx context.Context, _ leader.Term) error {
					terms.Add(1)
					<-ctx.Done()
					return nil
				}, leader.LockOptions(own...)))
				if n := terms.Load(); own == nil && n != 1 || own != nil && n < 5 {
					t.Errorf("%s with %d options: %d terms in ten minutes", name, len(own), n)
				}
			})
		}
	}
}
