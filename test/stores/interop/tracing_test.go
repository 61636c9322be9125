package interop

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/etcd"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/redis"
	"github.com/interlock-go/lock/redlock"
)

// tracer stands for redisotel or otelgrpc. Each lock is named after the request that takes it.
type tracer struct {
	t      *testing.T
	traced atomic.Int64
}

var requestName = regexp.MustCompile(`request-\d+`)

func (tr *tracer) see(ctx context.Context, command any) {
	names := requestName.FindAllString(fmt.Sprint(command), -1)
	switch request := expect.RequestOf(ctx); {
	case names == nil:
	case slices.Contains(names, request):
		tr.traced.Add(1)
	default:
		tr.t.Errorf("a command for %s is in the trace %q", names[0], request)
	}
}

func (*tracer) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (tr *tracer) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		tr.seeRedis(ctx, cmd)
		return next(ctx, cmd)
	}
}

func (tr *tracer) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		tr.seeRedis(ctx, cmds...)
		return next(ctx, cmds)
	}
}

func (tr *tracer) seeRedis(ctx context.Context, cmds ...goredis.Cmder) {
	var args []any
	for _, cmd := range cmds {
		for _, arg := range cmd.Args() {
			if text, ok := arg.(*string); ok {
				arg = *text
			}
			args = append(args, arg)
		}
	}
	tr.see(ctx, args)
}

func (tr *tracer) redisClient() *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: testserver.NeedRedis(tr.t, testserver.RedisOptions{}).Addr()})
	tr.t.Cleanup(func() { client.Close() })
	client.AddHook(tr)
	return client
}

func (tr *tracer) onRedis() (lock.Locker, error) {
	return redis.New(expect.Context(tr.t), tr.redisClient(), redis.Options{})
}

func (tr *tracer) onRedlock() (lock.Locker, error) {
	clients := []*goredis.Client{tr.redisClient(), tr.redisClient(), tr.redisClient()}
	return redlock.New(expect.Context(tr.t), clients, redlock.Options{Quarantine: redlock.Off, NodeTimeout: 2 * time.Second})
}

func (tr *tracer) onEtcd() (lock.Locker, error) {
	intercept := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		tr.see(ctx, request)
		return next(ctx, method, request, reply, conn, opts...)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   testserver.NeedEtcd(tr.t, testserver.EtcdOptions{}).Addrs(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)},
	})
	expect.OK(tr.t, err)
	tr.t.Cleanup(func() { client.Close() })
	return etcd.New(expect.Context(tr.t), client, etcd.Options{})
}

func (tr *tracer) onBoth() (lock.Locker, error) {
	from, err := tr.onRedis()
	expect.OK(tr.t, err)
	tr.t.Cleanup(func() { from.Close() })
	to, err := tr.onEtcd()
	expect.OK(tr.t, err)
	tr.t.Cleanup(func() { to.Close() })
	return migrate.Both(from, to)
}

func TestClientHooks_OneCaller_SeeItsTrace(t *testing.T) {
	for store, open := range map[string]func(*tracer) (lock.Locker, error){
		"redis": (*tracer).onRedis, "redlock": (*tracer).onRedlock, "etcd": (*tracer).onEtcd, "two stores": (*tracer).onBoth,
	} {
		t.Run(store, func(t *testing.T) {
			const requests = 200
			tr := &tracer{t: t}
			l, err := open(tr)
			expect.OK(t, err)
			defer l.Close()
			for i := range requests {
				name := fmt.Sprint("request-", i)
				expect.Request(expect.Context(t), t, name, func(ctx context.Context) {
					expect.OK(t, lock.Do(ctx, l, name, func(ctx context.Context, h *lock.Handle) error { return h.Confirm(ctx) }, lock.NoRenew()))
				})
			}
			if n := tr.traced.Load(); n < 2*requests {
				t.Errorf("%d commands were traced for %d locks", n, requests)
			}
		})
	}
}
