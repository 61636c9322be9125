package redlock

import (
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A release marks each of a slot's two locks on a majority, but not always on the same one.
func TestBreak_SlotReleasedOnDifferentServers_IsFreed(t *testing.T) {
	ctx, addrs, two := expect.Context(t), start(t, 3, testserver.RedisOptions{}).addrs(), lock.Slots(2)
	url := defaultURL(addrs) + "?quarantine=off"
	s := openStore(t, url).(*store)
	reader, number := s.keysOf("pool").lock, s.keysOf(slot.Name("pool", 0)).lock
	first, second, third := admin(t, addrs[0]), admin(t, addrs[1]), admin(t, addrs[2])

	// Both locks are released on the first two servers.
	expect.OK(t, third.MSet(ctx, reader, "other", number, "other").Err())
	l := open1(t, url)
	h, err := l.Acquire(ctx, "pool", two, lock.MinHold(50*time.Second))
	expect.OK(t, err)
	expect.OK(t, h.Release(ctx))
	// Now the number is released on the last two instead.
	released, err := second.Get(ctx, number).Result()
	expect.OK(t, err)
	expect.OK(t, third.Set(ctx, number, released, time.Minute).Err())
	expect.OK(t, first.Set(ctx, number, strings.Replace(released, " +", " ", 1), goredis.KeepTTL).Err())

	entries, err := lock.Inspect(ctx, l, "pool")
	if err != nil || len(entries) != 1 {
		t.Fatalf("Inspect: %v, %v; want one holder", entries, err)
	}
	expect.OK(t, lock.Break(ctx, l, entries[0]))
	rival := open1(t, url)
	for range 2 {
		_, err := rival.TryAcquire(ctx, "pool", two)
		expect.OK(t, err)
	}
}
