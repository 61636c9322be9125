package interop

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/redis"
	_ "github.com/interlock-go/lock/redlock"
)

// key has characters that Interlock encodes unless keys are raw.
const key = "locks:nightly report #1"

func startRedis(t *testing.T) *goredis.Client {
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), ReadTimeout: time.Minute})
	t.Cleanup(func() { client.Close() })
	return client
}

// startRedsync returns redsync, with its default retry delay, on n new servers, and their hosts.
func startRedsync(t *testing.T, n int) (side, string) {
	var pools []redsyncredis.Pool
	var hosts []string
	for range n {
		client := startRedis(t)
		pools, hosts = append(pools, redsyncgoredis.NewPool(client)), append(hosts, client.Options().Addr)
	}
	return func(ctx context.Context, work func(context.Context) error) error {
		mutex := redsync.New(pools...).NewMutex(key, redsync.WithExpiry(10*time.Minute), redsync.WithTries(1<<20))
		if err := mutex.LockContext(ctx); err != nil {
			return err
		}
		err := work(ctx)
		if ok, cause := mutex.UnlockContext(ctx); !ok {
			return errors.Join(err, errors.New("redsync lost its lock"), cause)
		}
		return err
	}, strings.Join(hosts, ",")
}

func TestRedsync(t *testing.T) {
	t.Parallel()
	theirs, host := startRedsync(t, 1)
	contend(t, theirs, interlock(open(t, "redis://"+host+"?raw_keys=true"), key))
}

func TestRedsyncOnThreeServers(t *testing.T) {
	t.Parallel()
	theirs, hosts := startRedsync(t, 3)
	contend(t, theirs, interlock(open(t, "redlock://"+hosts+"?raw_keys=true&quarantine=off&node_timeout=2s"), key))
}

func TestRedislock(t *testing.T) {
	t.Parallel()
	client := startRedis(t)
	theirs := func(ctx context.Context, work func(context.Context) error) error {
		held, err := redislock.Obtain(ctx, client, key, time.Minute,
			&redislock.Options{RetryStrategy: redislock.LinearBackoff(100 * time.Millisecond), Metadata: " 0 web-1"})
		if err != nil {
			return err
		}
		return errors.Join(work(ctx), held.Refresh(ctx, time.Minute, nil), held.Release(ctx))
	}
	ours := open(t, "redis://"+client.Options().Addr+"?raw_keys=true&prefix=locks:&fencing=counter")
	contend(t, theirs, interlock(ours, strings.TrimPrefix(key, "locks:")))
}

// How the pauses share a busy lock is tested in package redisconn.
func TestRawKeys_Waiter_PausesOnlyForOtherLibraries(t *testing.T) {
	t.Parallel()
	for scheme, servers := range map[string]int{"redis": 1, "redlock": 3} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			theirs, hosts := startRedsync(t, servers)
			url := scheme + "://" + hosts + "?raw_keys=true"
			if servers > 1 {
				url += "&quarantine=off&node_timeout=2s"
			}
			store, err := lock.OpenBackend(t.Context(), url)
			expect.OK(t, err)
			defer store.Close()
			firstPause := func(holder side) (pause time.Duration) {
				expect.OK(t, holder(expect.Context(t), func(ctx context.Context) error {
					c := &driver.Claim{Op: driver.Take, Name: key, ID: ulid.New(), TTL: time.Minute, Queue: true, Sent: driver.Now()}
					store.Do(ctx, []*driver.Claim{c})
					if c.State != driver.Queued {
						t.Errorf("the waiter's state is %d: %v", c.State, c.Err)
					}
					pause = c.Again
					c.Op = driver.Free
					store.Do(ctx, []*driver.Claim{c})
					return nil
				}))
				return pause
			}
			const quick = 10 * time.Millisecond
			if pause := firstPause(interlock(open(t, url), key)); pause > quick {
				t.Errorf("a waiter pauses for %v behind Interlock", pause)
			}
			if pause := firstPause(theirs); pause < quick {
				t.Errorf("a waiter pauses for only %v behind redsync", pause)
			}
		})
	}
}
