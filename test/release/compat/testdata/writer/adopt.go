package main

import (
	"context"
	"errors"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence/redisfence"
)

func init() {
	// The SET stands for a process of format 1 that has written after Adopt.
	addFence("adopt", func(ctx context.Context, address, resource string, token lock.Token) error {
		client := goredis.NewClient(&goredis.Options{Addr: address})
		return errors.Join(redisfence.Adopt(ctx, client, resource), client.Set(ctx, resource, token.String(), 0).Err())
	})
}
