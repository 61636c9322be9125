//go:build !nospread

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
	commands["spread"] = func(_ context.Context, p *peer, args []string) (string, error) { // GROUP NAME...; until "close"
		go func() {
			if err := leader.Spread(context.Background(), p.locker, args[0], args[1:], work); !errors.Is(err, lock.ErrClosed) {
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
