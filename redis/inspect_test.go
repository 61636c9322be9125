package redis

import (
	"fmt"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// TestListMany_Long: the oldest of 100,000 locks is found soon, and others have their turn
// meanwhile.
func TestListMany_Long(t *testing.T) {
	srv := startServer(t)
	admin, many := srv.admin(), 100_000
	l, err := lock.Open(t.Context(), srv.url("?prefix=app*:"), lock.Owner("the oldest"))
	must(t, err)
	defer l.Close()
	h, err := l.Acquire(expect.Context(t), "job/[1]")
	must(t, err)
	for part := range slices.Chunk(slices.Collect(func(yield func(int) bool) {
		for i := range many {
			if !yield(i) {
				return
			}
		}
	}), 10_000) {
		_, err := admin.Pipelined(t.Context(), func(p goredis.Pipeliner) error {
			for _, i := range part {
				p.Set(t.Context(), redisconn.KeysOf("app*:", fmt.Sprint("other/", i)).Lock, "01ARZ3NDEKTSV4RRFFQ69G5FAV 0 other", time.Hour)
			}
			return nil
		})
		must(t, err)
	}
	must(t, admin.HSet(t.Context(), "app*:{job/[2]}", "not", "ours").Err())
	must(t, admin.Set(t.Context(), "app-x:{job/[3]}", "of another prefix", 0).Err())

	slowest, over, done := time.Duration(0), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-over:
				return
			default:
				began := time.Now()
				admin.Ping(t.Context())
				slowest = max(slowest, time.Since(began))
			}
		}
	}()
	began, found := time.Now(), 0
	for e, err := range lock.List(t.Context(), l, "") {
		must(t, err)
		if found++; e.Owner == "the oldest" && (e.Name != "job/[1]" || e.Since.After(began)) {
			t.Errorf("the oldest is %+v", e)
		}
	}
	took := time.Since(began)
	close(over)
	<-done
	t.Logf("%d locks in %v, another client's slowest PING meanwhile took %v", found, took, slowest)
	if found != many+1 || took > time.Minute || slowest > max(time.Second, took/2) {
		t.Errorf("%d locks in %v, want %d; the slowest PING took %v", found, took, many+1, slowest)
	}
	for e, err := range lock.List(t.Context(), l, "job/") {
		if must(t, err); e.Name != "job/[1]" {
			t.Errorf("with the prefix job/ there is %+v", e)
		}
	}
	must(t, h.Release(t.Context()))
}

// Tools that copy keys to another server may leave out how long they live.
func TestBreakEndsALockWithoutAnEnd(t *testing.T) {
	srv := startServer(t)
	admin, key := srv.admin(), "interlock:{n}"
	must(t, admin.Set(t.Context(), key, "01ARZ3NDEKTSV4RRFFQ69G5FAV 0 dead", 0).Err())
	l := openLocker(t, srv.url(""))
	all, err := lock.Inspect(t.Context(), l, "n")
	must(t, err)
	for range 2 {
		must(t, lock.Break(t.Context(), l, all[0]))
		if left := admin.PTTL(t.Context(), key).Val(); left <= 0 || left > 5*time.Minute {
			t.Errorf("after Break the lock lives for %v", left)
		}
		must(t, admin.Persist(t.Context(), key).Err())
	}
}

func TestRevoke_ServerAtMaxMemory_EndsRenewals(t *testing.T) {
	srv := startServer(t)
	ctx, s := t.Context(), openStore(t, srv.url(""))
	held := s.lock(t, "n")
	must(t, srv.admin().ConfigSet(ctx, "maxmemory", "1").Err())
	entries, err := s.Inspect(ctx, "n")
	must(t, err)
	must(t, s.Revoke(ctx, entries[0]))
	if held.Renew(ctx) == nil {
		t.Error("a revoked lock was renewed")
	}
	held.free(t)
}
