package main

import (
	"context"
	"os"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
)

func init() {
	commands["setenv"] = func(_ context.Context, _ *peer, args []string) (string, error) { // NAME VALUE
		return "", os.Setenv(args[0], args[1])
	}
	commands["load"] = func(ctx context.Context, p *peer, args []string) (string, error) { // FILE ENTRY OWNER
		c, err := config.Load(args[0])
		if err != nil {
			return "", err
		}
		set, err := c.Open(ctx, lock.Owner(strings.Join(args[2:], " ")))
		if err != nil {
			return "", err
		}
		p.locker, err = set.Locker(args[1])
		return "", err
	}
}
