package main

import (
	"context"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/migrate"
)

func init() {
	// It takes a lock on the store at the address and on a second one, and returns the token.
	verbs["move"] = withLocker(func(ctx context.Context, first lock.Locker, name, secondURL string) (string, error) {
		return withLocker(func(ctx context.Context, second lock.Locker, name, _ string) (string, error) {
			both, err := migrate.Both(first, second, lock.Owner(owner))
			if err != nil {
				return "", err
			}
			return takeLock(ctx, both, name, "")
		})(ctx, secondURL, name, "")
	})
}
