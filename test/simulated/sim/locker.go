package sim

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/redis"
	"github.com/interlock-go/lock/redlock"
)

// maxTTL is Redlock's option, and the longest TTL that callers ask for.
const maxTTL = 30 * time.Second

// dialling is a client as the packages' URLs make it, on the world's network.
func dialling(l *link) *goredis.Client {
	timeout := 3 * time.Second
	return goredis.NewClient(&goredis.Options{
		Addr:        l.server.addr.String(),
		Dialer:      func(context.Context, string, string) (net.Conn, error) { return l.dial() },
		DialTimeout: timeout, DialerRetries: 1, MaxRetries: -1,
		ReadTimeout: timeout, WriteTimeout: timeout, ContextTimeoutEnabled: true,
		Protocol: 2, DisableIdentity: true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
}

func (c *client) openLocker() (lock.Locker, error) {
	log := slog.New(slog.NewTextHandler(logged{c}, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
				return slog.Attr{}
			}
			return a
		},
	}))
	if c.w.redlock {
		o := redlock.Options{MaxTTL: maxTTL, Logger: log, Counter: c.w.counts}
		if c.w.seed%2 == 1 {
			o.NodeTimeout = 50 * time.Millisecond // so that late messages are too late
		}
		return redlock.New(c.w.over, c.redis, o, lock.Logger(log))
	}
	return redis.New(c.w.over, c.redis[0], redis.Options{Counter: c.w.counts}, lock.Logger(log))
}

// logged puts what a Locker logs into the history.
type logged struct{ c *client }

func (l logged) Write(line []byte) (int, error) {
	l.c.w.history.note("", "%s logs %s", l.c.name, bytes.TrimSpace(line))
	return len(line), nil
}
