package transport

import (
	"context"
	"errors"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// Checkup makes the checks of "interlock doctor".
func (c *Client) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	trip, err := checkup.Trip(func() error {
		if err := c.Redis.Ping(ctx).Err(); !redisconn.Answered(err) { // a refusal is a round trip too
			return err
		}
		return nil
	})
	if err != nil {
		return nil, redisconn.Explain(err)
	}
	rights, err := c.checkRights(ctx)
	all := append(checkup.Slow(trip, lock.DefaultTTL), rights...)
	if err != nil {
		return all, err
	}
	if c.masters == nil {
		all = append(all, refusedAtOpen("the Sentinels", c.checkSentinels(ctx))...)
		found, err := c.checkServer(ctx, c.Redis)
		return append(all, found...), err
	}
	if c.cannotAsk.Load() {
		all = append(all, checkup.Finding{
			Grave: true, What: "the user may not call ASKING", Why: "no Locker opens, since locks would be lost while their hash slot migrates", Mend: "grant +asking",
		})
	}
	var mu sync.Mutex
	err = redisconn.ForEachMaster(ctx, c.masters, func(ctx context.Context, master *goredis.Client) error {
		found, err := c.checkServer(ctx, master)
		mu.Lock()
		defer mu.Unlock()
		all = append(all, found...)
		return err
	})
	return all, err
}

func (c *Client) checkRights(ctx context.Context) ([]checkup.Finding, error) {
	switch mute, err := redisconn.CheckRights(contract.WithReadOnly(ctx), c.Redis, c.o.Keyspace.Internal(), c.o.Channels, c.o.Counter); {
	case errors.Is(err, lock.ErrUnavailable):
		return nil, err
	case errors.Is(err, lock.ErrUnsupported):
		return []checkup.Finding{{Grave: true, What: err.Error(), Why: "locks cannot work on this server", Mend: "use a server listed in docs/backends/redis.md"}}, nil
	case err != nil:
		return []checkup.Finding{{Grave: true, What: err.Error(), Why: "this user cannot acquire locks", Mend: "grant the rights listed in docs/backends/redis.md"}}, nil //nolint:nilerr // it is the finding
	case mute && !c.o.Keyspace.Raw:
		return []checkup.Finding{{
			What: "the user may not publish on " + c.o.Channels + "*",
			Why:  "waiters poll, so a hand-off takes up to 200 ms", Mend: "grant &" + c.o.Keyspace.Prefix + "* +publish +subscribe",
		}}, nil
	}
	return nil, nil
}

func (c *Client) checkServer(ctx context.Context, server goredis.UniversalClient) ([]checkup.Finding, error) {
	addr := "the server"
	if node, ok := redisconn.Unwrap(server).(*goredis.Client); ok && node.Options().Addr != redisconn.FailoverAddr {
		addr = node.Options().Addr
	}
	all, err := redisconn.Checkup(ctx, server, addr, false)
	if err != nil {
		return all, err
	}
	info, infoErr := server.Info(ctx, "replication").Result()
	if redisconn.NotPermitted(infoErr) && c.replicas.required >= 0 { // doctor adds eviction=allow, so that tells nothing
		all = append(all, refusedAtOpen(addr, errNoInfo(true, true, infoErr))...)
	}
	var found replicas.Info
	if infoErr == nil {
		found = replicas.ParseInfo(info)
	}
	return append(all, c.checkReplicas(ctx, server, addr, found)...), nil
}

// refusedAtOpen returns the finding for a safety check that cannot run, or none if err is nil.
func refusedAtOpen(where string, err error) []checkup.Finding {
	e, ok := errors.AsType[*noCheckError](err)
	if !ok {
		return nil
	}
	return []checkup.Finding{{Grave: true, What: where + ": cannot " + e.check, Why: "no Locker opens without this check", Mend: e.remedy()}}
}
