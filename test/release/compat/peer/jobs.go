package main

import (
	"context"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/once"
)

func init() {
	commands["record"] = func(ctx context.Context, p *peer, args []string) (string, error) { // NAME TIME
		scheduled, err := time.Parse(time.RFC3339, args[1])
		if err != nil {
			return "", err
		}
		return "", once.Do(ctx, p.locker, args[0], scheduled, func(context.Context, once.Run) error { return nil })
	}
	commands["last"] = func(ctx context.Context, p *peer, args []string) (string, error) { // NAME
		last, err := once.Last(ctx, p.locker, args[0])
		return last.Format(time.RFC3339), err
	}
	commands["detach"] = func(ctx context.Context, p *peer, args []string) (string, error) { // DURATION
		d, err := time.ParseDuration(args[0])
		if err != nil {
			return "", err
		}
		return p.held.Detach(ctx, min(d, p.locker.Guarantees().MaxTTL))
	}
	commands["lead"] = func(_ context.Context, p *peer, args []string) (string, error) { // NAME; until "close"
		leads := make(chan error, 2)
		go func() {
			leads <- leader.Run(context.Background(), p.locker, args[0], func(ctx context.Context, _ leader.Term) error {
				leads <- nil
				<-ctx.Done()
				return nil
			})
		}()
		return "", <-leads
	}
	commands["resume"] = func(ctx context.Context, p *peer, args []string) (_ string, err error) { // TICKET
		p.held, err = lock.Resume(ctx, p.locker, args[0])
		return "", err
	}
}
