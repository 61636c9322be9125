package main

import (
	"context"
	"errors"
	"log"
	"slices"
	"strings"
	"sync"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/leader"
)

func init() {
	var running sync.Map
	work := func(ctx context.Context, name string, _ leader.Term) error {
		running.Store(name, true)
		defer running.Delete(name)
		<-ctx.Done()
		return nil
	}
	cancel := func() {}
	commands["unspread"] = func(context.Context, *peer, []string) (string, error) {
		cancel()
		return "", nil
	}
	commands["spread"] = func(_ context.Context, p *peer, args []string) (string, error) { // GROUP NAME...; until "unspread" or "close"
		var ctx context.Context
		ctx, cancel = context.WithCancel(context.Background())
		go func() {
			if err := leader.Spread(ctx, p.locker, args[0], args[1:], work); err != nil && !errors.Is(err, lock.ErrClosed) {
				log.Fatal(err)
			}
		}()
		return "", nil
	}
	commands["running"] = func(_ context.Context, _ *peer, names []string) (string, error) { // NAME...
		return strings.Join(slices.DeleteFunc(names, func(name string) bool {
			_, runs := running.Load(name)
			return !runs
		}), " "), nil
	}
}
