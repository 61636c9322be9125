package main

import (
	"context"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

func init() {
	// It leads one name of a group, leaves the group, and returns the term's token.
	verbs["spread"] = withLocker(func(ctx context.Context, l lock.Locker, name, group string) (string, error) {
		ctx, leave := context.WithCancel(ctx)
		defer leave()
		var token lock.Token
		err := leader.Spread(ctx, l, group, []string{name}, func(_ context.Context, _ string, term leader.Term) error {
			token = term.Token
			leave()
			return nil
		})
		if token != 0 {
			return token.String(), nil
		}
		return "", err
	})
}
