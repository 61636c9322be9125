package main

import (
	"context"
	"errors"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
)

func init() {
	// It runs a job with an entry of a config file. The job is named like the entry.
	verbs["config"] = func(ctx context.Context, file, entry, period string) (string, error) {
		c, err := config.Load(file)
		if err != nil {
			return "", err
		}
		set, err := c.Open(ctx, lock.Owner(owner))
		if err != nil {
			return "", err
		}
		l, err := set.Locker(entry)
		if err != nil {
			return "", err
		}
		result, err := runJob(ctx, l, entry, period)
		return result, errors.Join(err, set.Close())
	}
}
