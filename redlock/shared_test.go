package redlock

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func newReader(s driver.Store) *expect.Claim {
	c := expect.NewClaim(s, "n")
	c.Others, c.TTL = driver.Any, time.Minute
	return c
}

func TestReadersQueueBehindAWriter(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), t.Context()
	s, c := openStore(t, urlOf(ss.addrs(), "quarantine=off")), admin(t, ss[0].Addr())
	reader, writer := newReader(s), expect.NewClaim(s, "n")
	must(t, reader.Take(ctx))
	queueUp(t, writer, s)
	if err := newReader(s).Take(ctx); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("a reader behind a waiting writer: %v", err)
	}
	expect.Free(t, reader)
	must(t, writer.Take(ctx))
	late := []*expect.Claim{newReader(s), newReader(s)}
	for _, r := range late {
		queueUp(t, r, s)
	}
	expect.Free(t, writer)
	if n := c.ZCard(ctx, queueKey).Val(); n != 0 {
		t.Errorf("the release left %d readers in the queue", n)
	}
	for _, r := range late {
		must(t, r.Take(ctx))
	}
}

// Otherwise a rolling restart would end the locks of readers whenever a writer waits.
func TestReaderIsRefilledWhileAWriterWaits(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), t.Context()
	s, third := openStore(t, urlOf(ss.addrs(), "quarantine=off")), admin(t, ss[2].Addr())
	other, reader := newReader(s), newReader(s)
	must(t, errors.Join(other.Take(ctx), reader.Take(ctx)))
	everywhere := func() bool {
		must(t, errors.Join(other.Renew(ctx), reader.Renew(ctx)))
		return members(reader) == 3 && third.ZCard(ctx, lockKey+":holders").Val() == 2
	}
	within(t, 10*time.Second, "all servers have both readers", everywhere)
	must(t, third.HSet(ctx, waitersKey, "WRITER", fmt.Sprint(time.Now().Add(time.Hour).UnixMilli(), " 500 0 CHANNEL writer")).Err())
	must(t, third.ZAdd(ctx, queueKey, goredis.Z{Member: "WRITER"}).Err())
	must(t, third.ZRem(ctx, lockKey+":holders", third.HGet(ctx, lockKey+":holders:ids", reader.ID).Val()).Err())
	within(t, 10*time.Second, "the third has the reader again", everywhere)
}

func TestBreakOneReader(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 3, testserver.RedisOptions{}), t.Context()
	for _, params := range []string{"", "&raw_keys=true"} {
		l := open1(t, urlOf(ss.addrs(), "quarantine=off"+params))
		broken, other := tryLock(t, l, "n", lock.Shared(), lock.Owner("broken")), tryLock(t, l, "n", lock.Shared())
		all, err := lock.Inspect(ctx, l, "n")
		at := slices.IndexFunc(all, func(e lock.Entry) bool { return e.Owner == "broken" })
		if len(all) != 2 || at < 0 {
			t.Fatalf("Inspect: %+v, %v", all, err)
		}
		must(t, lock.Break(ctx, l, all[at]))
		must(t, other.Extend(ctx, time.Minute))
		must(t, other.Release(ctx))
		wantHeld(t, l)
		if err := broken.Extend(ctx, time.Minute); !errors.Is(err, lock.ErrLost) {
			t.Errorf("renewal after Break: %v", err)
		}
		_ = broken.Release(ctx)
		_, err = l.Acquire(expect.Context(t), "n", lock.MaxWait(10*time.Second))
		must(t, err)
	}
}

func TestBreakEndsMinHoldOfASlot(t *testing.T) {
	t.Parallel()
	l, ctx := open1(t, urlOf(start(t, 1, testserver.RedisOptions{}).addrs(), "quarantine=off")), t.Context()
	for name, releaseFirst := range map[string]bool{"released": true, "held": false} {
		h := tryLock(t, l, name, lock.Slots(2), lock.MinHold(time.Minute))
		all, err := lock.Inspect(ctx, l, name)
		if len(all) != 1 {
			t.Fatalf("Inspect: %+v, %v", all, err)
		}
		if releaseFirst {
			must(t, h.Release(ctx))
		}
		must(t, lock.Break(ctx, l, all[0]))
		_ = h.Release(ctx)
		tryLock(t, l, name, lock.Slots(2))
		tryLock(t, l, name, lock.Slots(2))
	}
}
