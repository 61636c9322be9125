package main

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/mongodb"
	"github.com/interlock-go/lock/once"
	_ "github.com/interlock-go/lock/s3"
)

func init() {
	verbs["job"] = withLocker(runJob)
	verbs["detach"] = withLocker(detach)
}

// runJob records a success, removes the record, and records it again. Redlock counts the removals.
func runJob(ctx context.Context, l lock.Locker, name, period string) (string, error) {
	scheduled, err := time.Parse(time.RFC3339, period)
	if err != nil {
		return "", err
	}
	succeed := func(context.Context, once.Run) error { return nil }
	return period, errors.Join(once.Do(ctx, l, name, scheduled, succeed), once.Remove(ctx, l, name), once.Do(ctx, l, name, scheduled, succeed))
}

// detach returns the token and the ticket of a lock that lasts for an hour.
func detach(ctx context.Context, l lock.Locker, name, _ string) (string, error) {
	h, err := l.Acquire(ctx, name, lock.WithToken(), lock.Detachable())
	if err != nil {
		return "", err
	}
	token, _ := h.Token()
	ticket, err := h.Detach(ctx, time.Hour)
	return token.String() + " " + ticket, err
}
