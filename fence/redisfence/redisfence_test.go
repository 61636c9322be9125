package redisfence

import (
	"context"
	"errors"
	"math"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

func TestScript(t *testing.T) {
	s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	c := goredis.NewClient(&goredis.Options{Addr: s.Addr()})
	t.Cleanup(func() { _ = c.Close() })
	ctx := t.Context()
	const resource, key = "{sku:42}:fence", "{sku:42}:stock"
	sell := New(`local n = tonumber(redis.call('GET', KEYS[1])) - ARGV[1]
redis.call('SET', KEYS[1], n)
return n`)
	must(t, c.Set(ctx, key, 10, 0).Err())
	for _, step := range []struct {
		token lock.Token
		stale lock.Token // 0: it passes
		left  int
	}{
		{5, 0, 9}, {5, 0, 8}, {4, 5, 8}, {10, 0, 7}, {9, 10, 7}, // as texts, 9 would be the greater
		{1<<53 + 1, 0, 6}, {1 << 53, 1<<53 + 1, 6}, // as Lua's numbers, they are equal
		{math.MaxInt64, 0, 5}, {math.MaxInt64 - 1, math.MaxInt64, 5},
	} {
		left, err := sell.Run(ctx, c, resource, step.token, []string{key}, 1).Int()
		var stale *fence.StaleError
		switch {
		case step.stale == 0 && (err != nil || left != step.left):
			t.Errorf("token %d: %d left, %v", step.token, left, err)
		case step.stale != 0 && (!errors.As(err, &stale) || *stale != fence.StaleError{Resource: resource, Presented: step.token, Highest: step.stale}):
			t.Errorf("token %d: %v, want stale, with %d", step.token, err, step.stale)
		}
		if n, err := c.Get(ctx, key).Int(); err != nil || n != step.left {
			t.Errorf("after token %d there are %d, want %d (%v)", step.token, n, step.left, err)
		}
	}
	for _, token := range []lock.Token{0, -1} {
		if err := sell.Run(ctx, c, resource, token, []string{key}, 1).Err(); !errors.Is(err, lock.ErrNoToken) {
			t.Errorf("token %d: %v", token, err)
		}
	}
	if err := Set(ctx, c.Pipeline(), "r", 1, "k", "v"); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("Set in a pipeline, which has not sent it yet: %v", err)
	}
	must(t, Raise(ctx, c, "r", 7))
	must(t, Set(ctx, c, "r", 7, "k", "v"))
	if err := Set(ctx, c, "r", 6, "k", "other"); !errors.Is(err, fence.ErrStale) {
		t.Errorf("Set with 6 after 7: %v", err)
	}
	if v := c.Get(ctx, "k").Val(); v != "v" {
		t.Errorf("the key is %q", v)
	}
}

// Whatever a resource is called, its token is in a key that no write reaches.
func TestTokenIsApartFromTheData(t *testing.T) {
	s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	c := goredis.NewClient(&goredis.Options{Addr: s.Addr()})
	t.Cleanup(func() { _ = c.Close() })
	ctx := t.Context()
	push := New(`return redis.call('RPUSH', KEYS[1], ARGV[1])`)
	for _, name := range []string{"sku:42", "{sku:42}:stock", "{sku:42}", "a}b", "{}x", "}{", "\xff {"} {
		must(t, Set(ctx, c, name, 6, name, 1)) // 1 is also less than the token
		if err := Set(ctx, c, name, 5, name, "stale"); !errors.Is(err, fence.ErrStale) {
			t.Errorf("%q: a write with 5 after 6: %v", name, err)
		}
		if v := c.Get(ctx, name).Val(); v != "1" {
			t.Errorf("%q: the data is %q", name, v)
		}
		must(t, c.Del(ctx, name).Err())
		must(t, push.Run(ctx, c, name, 7, []string{name}, "x").Err())
		if err := Raise(ctx, c, name, 6); !errors.Is(err, fence.ErrStale) {
			t.Errorf("%q: 6 after 7, over a list: %v", name, err)
		}
		if err := Set(ctx, c, "other", 9, keyOf(name), 1); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%q: a write over its token: %v", name, err)
		}
	}
}

func TestNoTwoResourcesShareAToken(t *testing.T) {
	for _, c := range []struct{ resource, key string }{
		{"sku:42", "interlock-fence:{sku:42}:sku:42"},
		{"{sku:42}", "interlock-fence:{sku:42}:{sku:42}"},
		{"{sku:42}:stock", "interlock-fence:{sku:42}:{sku:42}:stock"},
		{"{}x", "interlock-fence:{}:{}x"},
		{"a}b", "interlock-fence:{}:a}b"},
	} {
		if got := keyOf(c.resource); got != c.key {
			t.Errorf("the token of %q is in %s, want %s", c.resource, got, c.key)
		}
	}
}

// In a Cluster the token is in the slot of the data.
func TestCluster(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisCluster(t, 3)
	c := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: s.Addrs()})
	t.Cleanup(func() { _ = c.Close() })
	for _, name := range []string{"sku:42", "{sku:42}:stock", "a{b}{c}"} {
		must(t, Set(t.Context(), c, name, 6, name, 1))
		if err := Set(t.Context(), c, name, 5, name, 2); !errors.Is(err, fence.ErrStale) {
			t.Errorf("%q: a write with 5 after 6: %v", name, err)
		}
	}
}

// ending ends a ctx when the client is about to send a script.
type ending struct{ end context.CancelFunc }

func (ending) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (ending) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

func (e ending) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		e.end()
		return next(ctx, cmd)
	}
}

// If the lock ends while a script is under way, its caller still learns that it ran.
func TestLockEndsDuringWrite(t *testing.T) {
	s := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	c := goredis.NewClient(&goredis.Options{Addr: s.Addr(), MaxRetries: -1})
	t.Cleanup(func() { _ = c.Close() })
	ctx, cancel := context.WithCancel(t.Context())
	c.AddHook(ending{cancel})
	must(t, Set(ctx, c, "r", 1, "k", "v"))
	if err := Set(ctx, c, "r", 1, "k", "later"); !errors.Is(err, context.Canceled) || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("after the end of ctx: %v", err)
	}
}
