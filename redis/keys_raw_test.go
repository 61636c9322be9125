package redis

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

var rawNames = []string{"n", "n:queue", "n:holders", "n:void", "token", "a b%", "{n}", "a{b}c", "a{", "a}", "{}", "a{}{b}", "*[\\", "\x00\xff"}

func TestRawKeysInACluster(t *testing.T) {
	t.Parallel()
	node := testserver.NeedRedisCluster(t, 1).Nodes[0]
	ctx, admin := t.Context(), adminOf(t, node)
	for _, prefix := range []string{"", "app:", "{app}"} {
		l := openLocker(t, node.URL()+"?cluster=true&raw_keys=true&fencing=counter&prefix="+prefix)
		for kind, option := range kinds {
			var held []*lock.Handle
			for _, name := range rawNames {
				h, err := l.TryAcquire(ctx, name, option)
				must(t, err)
				if held = append(held, h); admin.SetNX(ctx, prefix+name, "other", time.Minute).Val() {
					t.Fatalf("%s: the key %q was free", kind, prefix+name)
				}
			}
			var listed []string
			for e, err := range lock.List(ctx, l, "") {
				must(t, err)
				listed = append(listed, e.Name)
			}
			if slices.Sort(listed); !slices.Equal(listed, slices.Sorted(slices.Values(rawNames))) {
				t.Errorf("%s: listed %q", kind, listed)
			}
			for _, h := range held {
				must(t, h.Confirm(ctx))
				must(t, h.Release(ctx))
			}
		}
	}
	for _, key := range residue(t, admin, "*") {
		if !strings.Contains(key, "~interlock:") || !strings.HasSuffix(key, "token") {
			t.Errorf("%q is left", key)
		}
	}
}

func TestRawKeysWithForeignValues(t *testing.T) {
	srv := startServer(t)
	ctx, admin, l := t.Context(), srv.admin(), openLocker(t, srv.url("?raw_keys=true"))
	for _, value := range []string{"S3CR3T==", "id 0 S3CR3T", "id +1 S3CR3T", "* S3CR3T", ""} {
		must(t, admin.Set(ctx, "n", value, 0).Err())
		for kind, option := range kinds {
			if _, err := l.TryAcquire(ctx, "n", option); !errors.Is(err, lock.ErrHeld) || strings.Contains(err.Error(), "S3CR3T") {
				t.Fatalf("%s beside %q: %v", kind, value, err)
			}
		}
		all, err := lock.Inspect(ctx, l, "n")
		if must(t, err); len(all) != 1 || all[0].ID != redisconn.ForeignID || all[0].Owner != "" {
			t.Fatalf("Inspect of %q: %+v", value, all)
		}
		if err := lock.Break(ctx, l, all[0]); !errors.Is(err, lock.ErrUnsupported) {
			t.Errorf("Break of %q: %v", value, err)
		}
		for e, err := range lock.List(ctx, l, "") {
			t.Errorf("List with %q: %+v, %v", value, e, err)
		}
		if admin.Get(ctx, "n").Val() != value || admin.PTTL(ctx, "n").Val() != -1 {
			t.Errorf("%q was changed", value)
		}
	}
	if _, err := l.TryAcquire(ctx, "n~interlock{n}:queue"); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("an auxiliary key as a name: %v", err)
	}
}

func TestRawReleaseLeavesTheKeyFree(t *testing.T) {
	srv := startServer(t)
	s := openStore(t, srv.url("?raw_keys=true"))
	holder, waiter := s.lock(t, "n"), s.claim("n")
	waiter.Queue = true
	if waiter.Take(t.Context()); waiter.State != driver.Queued || waiter.Again > 100*time.Millisecond {
		t.Fatalf("%+v", waiter.Answer)
	}
	if holder.free(t); srv.admin().Exists(t.Context(), "n").Val() != 0 {
		t.Error("the release reserved the key")
	}
	must(t, waiter.Take(t.Context()))
}

func FuzzRawKeys(f *testing.F) {
	for _, name := range rawNames {
		f.Add(name, "n")
	}
	f.Fuzz(func(t *testing.T, one, two string) {
		ks, owners := redisconn.Keyspace{Raw: true}, map[string]string{}
		for _, name := range []string{one, two} {
			if name == "" || ks.CheckName(name) != nil {
				return
			}
			k := ks.Keys(name)
			for _, key := range []string{k.Lock, k.Queue, k.Waiters, k.Void(), k.Holders(), k.Record()} {
				if cmp.Or(owners[key], name) != name || redisconn.HashSlot(key) != redisconn.HashSlot(name) {
					t.Errorf("key %q of %q is shared, or in another hash slot", key, name)
				}
				owners[key] = name
			}
		}
	})
}
