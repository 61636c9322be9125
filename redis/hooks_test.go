package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis/internal/transport"
)

// argsHook is a hook that gets the arguments of each command.
type argsHook struct {
	change func(args []any)
	copies bool // it sends a copy of the command
}

func (argsHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h argsHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		result, ok := cmd.(interface{ SetVal(value any) })
		if !h.copies || !ok {
			h.change(cmd.Args())
			return next(ctx, cmd)
		}
		clone := goredis.NewCmd(ctx, slices.Clone(cmd.Args())...)
		h.change(clone.Args())
		err := next(ctx, clone)
		result.SetVal(clone.Val())
		return err
	}
}

func (h argsHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for i := 0; i < len(cmds) && !h.copies; i++ {
			h.change(cmds[i].Args())
		}
		return next(ctx, cmds)
	}
}

// keysOf returns the keys among the arguments of SET or a script.
func keysOf(args []any) []any {
	switch args[0] {
	case "set":
		return args[1:2]
	case "eval", "evalsha":
		return args[3 : 3+args[2].(int)]
	}
	return nil
}

func prefixKeys(args []any) {
	keys := keysOf(args)
	for i, key := range keys {
		keys[i] = "app:" + key.(string)
	}
}

func TestNew_HookRewritesKeys(t *testing.T) {
	srv := startServer(t)
	for name, hook := range map[string]argsHook{
		"in place":  {change: prefixKeys},
		"in a copy": {change: prefixKeys, copies: true},
		"only SET": {copies: true, change: func(args []any) {
			if args[0] == "set" {
				prefixKeys(args)
			}
		}},
	} {
		client := srv.admin()
		client.AddHook(hook)
		for _, client := range []goredis.UniversalClient{client, wrapper{client}} {
			if _, err := New(t.Context(), client, Options{}); !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "Options.Prefix") {
				t.Errorf("%s, %T: %v", name, client, err)
			}
		}
	}
}

func TestAcquire_HookRewritesKeysAfterNew(t *testing.T) {
	srv := startServer(t)
	client := srv.admin()
	l := lockerOn(t, client)
	_, err := openLocker(t, srv.url("")).Acquire(expect.Context(t), "n")
	must(t, err)
	client.AddHook(argsHook{change: prefixKeys})
	if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("a lock that another holds: %v", err)
	}
}

func TestHooks_GetPlainArguments(t *testing.T) {
	client := startServer(t).admin()
	var keys atomic.Int32
	client.AddHook(argsHook{change: func(args []any) {
		keys.Add(int32(len(keysOf(args))))
		if i := slices.IndexFunc(args, func(arg any) bool { return strings.HasPrefix(fmt.Sprint(arg), "0x") }); i >= 0 {
			t.Errorf("argument %d of %s is a %T", i, args[0], args[i])
		}
	}})
	l := lockerOn(t, client)
	keys.Store(0)
	for _, opts := range [][]lock.Option{nil, {lock.Shared()}} {
		h, err := l.Acquire(expect.Context(t), "n", opts...)
		must(t, err)
		must(t, errors.Join(h.Confirm(t.Context()), h.Release(t.Context())))
	}
	if keys.Load() < 6 {
		t.Errorf("the hook saw %d keys in six requests", keys.Load())
	}
}

// The zero Client stands for a version of go-redis that keeps its hooks elsewhere.
func TestWarnings_HooksAreUnreadable(t *testing.T) {
	if got := (&store{conn: &transport.Client{Redis: new(goredis.Client)}}).Warnings(); len(got) != 1 || !strings.Contains(got[0], goredis.Version()) {
		t.Errorf("with unreadable hooks: %q", got)
	}
	if got := onClient(t, startServer(t).admin(), Options{}).Warnings(); got != nil {
		t.Errorf("with this version of go-redis: %q", got)
	}
}

// The fence's keys are the application's. The server does not know its script yet.
func TestFence_HookPrefixesKeysOnce(t *testing.T) {
	t.Parallel()
	ctx, addrs := t.Context(), testserver.NeedRedisCluster(t, 3).Addrs()
	client, plain := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs, MaxRetries: -1}), goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: addrs})
	defer client.Close()
	defer plain.Close()
	client.AddHook(argsHook{change: prefixKeys})
	must(t, redisfence.Set(ctx, client, "{r}", 1, "{r}:stock", "9"))
	if got := plain.Get(ctx, "app:{r}:stock").Val(); got != "9" {
		t.Errorf("the prefixed key has %q", got)
	}
}

// failureHook counts the commands that get no answer, as a circuit breaker or a tracer does.
type failureHook struct {
	argsHook
	failures *atomic.Int32
}

func (h failureHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		err := next(ctx, cmd)
		if err != nil && !redisconn.Answered(err) {
			h.failures.Add(1)
		}
		return err
	}
}

func TestNew_HealthyServer_HooksSeeNoFailure(t *testing.T) {
	client, hook := startServer(t).admin(), failureHook{argsHook{change: func([]any) {}}, new(atomic.Int32)}
	client.AddHook(hook)
	onClient(t, client, Options{})
	if n := hook.failures.Load(); n != 0 {
		t.Errorf("the hook saw %d failed commands", n)
	}
}
