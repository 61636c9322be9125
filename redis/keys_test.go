package redis

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestKeys(t *testing.T) {
	for name, want := range map[string]string{
		"sku:42":        "interlock:{sku:42}",
		"a b":           "interlock:{a%20b}",
		"{}":            "interlock:{%7B%7D}",
		"100%":          "interlock:{100%25}",
		"ü\x00":         "interlock:{%C3%BC%00}",
		"-_.:/@+=,~":    "interlock:{-_.:/@+=,%7E}",
		"report:2026-1": "interlock:{report:2026-1}",
	} {
		k := redisconn.KeysOf(redisconn.DefaultPrefix, name)
		if k.Lock != want || k.Queue != want+":queue" || k.Waiters != want+":queue:waiters" {
			t.Errorf("%q: %q", name, k)
		}
	}
}

func TestSlotOf(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 1)
	admin := adminOf(t, c.Nodes[0])
	for _, key := range []string{"123456789", "", "a", "{}a", "{a}b", "a{b}c{d}", "{{a}}", "}{", "a{", "{}{a}", "ünï"} {
		want, err := admin.ClusterKeySlot(t.Context(), key).Result()
		must(t, err)
		if got := redisconn.HashSlot(key); int64(got) != want {
			t.Errorf("slot of %q: %d, the server says %d", key, got, want)
		}
	}
}

// FuzzKeys looks for two names that meet, and for keys of one lock in two slots.
func FuzzKeys(f *testing.F) {
	for i, n := range oddNames {
		f.Add("interlock:", n, oddNames[(i+1)%len(oddNames)])
		f.Add(n, n, "x")
	}
	f.Fuzz(func(t *testing.T, prefix, one, two string) {
		if prefix == "" || redisconn.CheckPrefix(prefix) != nil || one == "" || two == "" {
			return
		}
		k1, k2 := redisconn.KeysOf(prefix, one), redisconn.KeysOf(prefix, two)
		seen := make(map[string]bool)
		for _, k := range []string{k1.Lock, k1.Queue, k1.Waiters, k2.Lock, k2.Queue, k2.Waiters} {
			if !strings.HasPrefix(k, prefix) {
				t.Errorf("%q is outside of the prefix %q", k, prefix)
			}
			seen[k] = true
		}
		if want := map[bool]int{true: 3, false: 6}[one == two]; len(seen) != want {
			t.Errorf("%q and %q have %d keys together: %q, %q", one, two, len(seen), k1, k2)
		}
		c := counters{prefix: prefix, cluster: true}
		if slot := redisconn.HashSlot(k1.Lock); redisconn.HashSlot(k1.Queue) != slot || redisconn.HashSlot(k1.Waiters) != slot || hasOwnTag(prefix) && redisconn.HashSlot(c.key(k1.Lock)) != slot {
			t.Errorf("the keys of %q under %q are in several slots", one, prefix)
		}
	})
}

// hasOwnTag keeps the fuzzer from filling a table for each prefix.
func hasOwnTag(prefix string) bool {
	_, after, opened := strings.Cut(prefix, "{")
	return opened && strings.Contains(after, "}")
}

func TestCounterKeys(t *testing.T) {
	for _, prefix := range []string{"interlock:", "app{", "}{", "{tag}", "a{b}c{"} {
		c := counters{prefix: prefix, cluster: true}
		for _, name := range oddNames {
			k := redisconn.KeysOf(prefix, name).Lock
			if got := c.key(k); redisconn.HashSlot(got) != redisconn.HashSlot(k) || !strings.HasPrefix(got, prefix) {
				t.Fatalf("counter %q of %q is in another slot", got, k)
			}
		}
	}
	if k := (&counters{prefix: "interlock:"}).key("interlock:{x}"); k != "interlock:token" {
		t.Errorf("on a single server: %q", k)
	}
}

// Every name is a lock of its own, also at the server.
func TestOddNames(t *testing.T) {
	srv := startServer(t)
	ctx, s := t.Context(), openStore(t, srv.url("?prefix=app:%7Bx%7D/v1%20"))
	var claims []claim
	for _, name := range oddNames {
		claims = append(claims, s.lock(t, name))
		if err := s.claim(name).Take(ctx); !errors.Is(err, expect.ErrHeld) {
			t.Errorf("%q again: %v", name, err)
		}
	}
	for _, c := range claims {
		must(t, c.Free(ctx))
	}
}

// An owner's label may be any bytes.
func TestOwner(t *testing.T) {
	srv := startServer(t)
	ctx := t.Context()
	s1, s2, s3 := openStore(t, srv.url("")), openStore(t, srv.url("")), openStore(t, srv.url(""))
	for _, owner := range []string{"", "a b  c ", "\x00\xff\n", "1 2 3", strings.Repeat("o", lock.MaxOwnerLen)} {
		c1, c2, c3 := s1.claim("n"), s2.claim("n"), s3.claim("n")
		c1.Owner, c2.Owner = owner, owner
		must(t, c1.Take(ctx))
		if c2.queue(t); c2.Holder != owner {
			t.Errorf("%q: %q", owner, c2.Holder)
		}
		must(t, c1.Free(ctx))
		if err := c3.Take(ctx); !errors.Is(err, expect.ErrHeld) || c3.Holder != owner { // the offer
			t.Errorf("%q, offered: %q, %v", owner, c3.Holder, err)
		}
		c2.takeOver(t)
		must(t, c2.Free(ctx))
	}
}
