package redis

import (
	"errors"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

func wantRecord(t *testing.T, s *store, name string, want int64) {
	t.Helper()
	if got, err := s.ReadRecord(t.Context(), name); got != want || err != nil {
		t.Fatalf("record of %q is %d, %v; want %d", name, got, err, want)
	}
}

// useRecord raises, reads and removes a record.
func useRecord(t *testing.T, s *store, name string) {
	t.Helper()
	wantRecord(t, s, name, 0)
	must(t, s.RaiseRecord(t.Context(), name, driver.MaxRecord))
	must(t, s.RaiseRecord(t.Context(), name, 1))
	wantRecord(t, s, name, driver.MaxRecord)
	must(t, s.RemoveRecord(t.Context(), name))
	must(t, s.RemoveRecord(t.Context(), name))
	wantRecord(t, s, name, 0)
}

func TestFormatRecord(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	must(t, openStore(t, srv.URL()).RaiseRecord(t.Context(), "report", 1767225600000))
	compareKeys(t, srv.admin(), golden.Rows(t, "redis record"))
}

func TestRecord_BesideLocksWithSimilarNames(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	for _, query := range []string{"/0", "/1?raw_keys=true"} {
		s := openStore(t, srv.url(query))
		must(t, s.RaiseRecord(t.Context(), "n", 7))
		for e, err := range s.List(t.Context(), "") {
			t.Errorf("%s: List shows %+v, %v", query, e, err)
		}
		for _, name := range []string{"n", "n:record", "n}:record"} {
			s.lock(t, name).free(t)
		}
		wantRecord(t, s, "n", 7)
	}
	raw := openStore(t, srv.url("/1?raw_keys=true"))
	if err := raw.RemoveRecord(t.Context(), "n~interlock{n}"); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("a reserved name: %v", err)
	}
}

func TestRecord_Malformed(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, s := t.Context(), openStore(t, srv.URL())
	const key = "interlock:{n}:record"
	for _, command := range [][]any{
		{"set", key, "7"},
		{"hset", key, "other", "7"},
		{"hset", key, "scheduled", "-7"},
		{"hset", key, "scheduled", "1e3"},
		{"hset", key, "scheduled", driver.MaxRecord + 1},
		{"hset", key, "scheduled", "7", "generation", "x"},
	} {
		must(t, srv.admin().Do(ctx, command...).Err())
		_, readErr := s.ReadRecord(ctx, "n")
		for _, err := range []error{readErr, s.RaiseRecord(ctx, "n", 8)} {
			if !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "forget") {
				t.Errorf("after %v: %v", command, err)
			}
		}
		must(t, s.RemoveRecord(ctx, "n"))
		wantRecord(t, s, "n", 0)
	}
}

func TestRecordAndDetach_FullServerAndMinimalRights(t *testing.T) {
	t.Parallel()
	srv := startServer(t, append([]string{"--user", "app", "on", ">pw", "~app:*", "&app:*"}, rights...)...)
	ctx, s := t.Context(), openStore(t, "redis://app:pw@"+srv.Addr()+"?prefix=app:")
	held := s.lock(t, "n")
	must(t, srv.admin().ConfigSet(ctx, "maxmemory", "1").Err())
	if err := s.claim("other").Take(ctx); err == nil || !strings.Contains(err.Error(), "OOM") {
		t.Fatalf("the server is not full: %v", err)
	}
	useRecord(t, s, "n")
	must(t, held.detach(t, time.Hour))
	resumed, err := s.resume(t, held)
	must(t, err)
	must(t, resumed.Free(ctx))
	if left := residue(t, srv.admin(), "*"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
}

func TestRecordAndDetach_DemotedMaster(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, s := t.Context(), openStore(t, srv.URL())
	held := s.lock(t, "n")
	must(t, s.RaiseRecord(ctx, "n", 7))
	must(t, srv.admin().ReplicaOf(ctx, "127.0.0.1", srv.Addr()[len("127.0.0.1:"):]).Err())
	_, stale := s.ReadRecord(ctx, "n")
	_, missing := s.ReadRecord(ctx, "other")
	_, resumed := s.resume(t, s.claim("other"))
	for i, err := range []error{stale, missing, resumed, held.detach(t, time.Hour), s.RaiseRecord(ctx, "n", 7), s.RemoveRecord(ctx, "other")} {
		if !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("request %d at a replica: %v", i, err)
		}
	}
}

func TestRecordAndDetach_WaitForReplicas(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, replica := t.Context(), testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: srv.Redis})
	admin := srv.admin()
	within(t, 20*time.Second, "the replica to be in step", func() bool {
		return admin.Incr(ctx, "probe").Err() == nil && admin.Wait(ctx, 1, 100*time.Millisecond).Val() == 1
	})
	s := openStore(t, srv.url("?replicas=1&replica_timeout=2s"))
	held := s.lock(t, "n")
	useRecord(t, s, "n")
	must(t, held.detach(t, time.Hour))
	if left := adminOf(t, replica).PTTL(ctx, "interlock:{n}").Val(); left < 50*time.Minute {
		t.Errorf("the replica has the lock for %v", left)
	}

	must(t, replica.Pause())
	must(t, admin.HSet(ctx, "interlock:{n}:record", "scheduled", 7).Err()) // as a request without an answer may
	for what, request := range map[string]func(*store) error{
		"repeated raise":   func(s *store) error { return s.RaiseRecord(ctx, "n", 7) },
		"repeated removal": func(s *store) error { return s.RemoveRecord(ctx, "other") },
		"detach":           func(s *store) error { return claim{held.Claim, s}.detach(t, time.Hour) },
		"resume":           func(s *store) error { _, err := s.resume(t, held); return err },
	} {
		err := request(openStore(t, srv.url("?replicas=1&replica_timeout=20ms")))
		if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "0 of 1 replicas") {
			t.Errorf("%s without the replica: %v", what, err)
		}
	}
	wantRecord(t, s, "n", 7)
}

func TestRecordAndDetach_Cluster(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 3)
	ctx := t.Context()
	theirs := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs()})
	t.Cleanup(func() { theirs.Close() })
	theirs.AddHook(argsHook{change: func([]any) {}})
	s := openStore(t, clusterURL(c, ""))
	for _, s := range []*store{s, openStore(t, clusterURL(c, "?raw_keys=true")), onClient(t, theirs, Options{})} {
		for _, name := range oddNames {
			useRecord(t, s, name)
		}
	}
	if err := openStore(t, clusterURL(c, "?replicas=1&replica_timeout=20ms")).RaiseRecord(ctx, "other", 1); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("on a master without replicas: %v", err)
	}

	held := s.lock(t, "n")
	must(t, s.RaiseRecord(ctx, "n", 7))
	moveSlot(t, c, s.entry(held).keys.Lock)
	must(t, s.RaiseRecord(ctx, "n", 8))
	wantRecord(t, s, "n", 8)
	must(t, s.RemoveRecord(ctx, "n"))
	useRecord(t, s, "n") // now at the node that imports the slot
	must(t, held.detach(t, time.Hour))
	resumed, err := s.resume(t, held)
	must(t, err)
	must(t, resumed.Free(ctx))
}
