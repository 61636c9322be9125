package etcdfence

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

func TestTxn(t *testing.T) {
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	ctx := t.Context()
	value := func() string {
		res, err := c.Get(ctx, "stock")
		must(t, err)
		if len(res.Kvs) == 0 {
			return ""
		}
		return string(res.Kvs[0].Value)
	}
	for _, step := range []struct {
		token, stale lock.Token
		put, is      string
	}{
		{5, 0, "a", "a"}, {5, 0, "b", "b"}, {4, 5, "x", "b"}, {10, 0, "c", "c"}, {9, 10, "x", "c"},
		{math.MaxInt64, 0, "d", "d"}, {math.MaxInt64 - 1, math.MaxInt64, "x", "d"},
	} {
		answers, err := Txn(ctx, c, "sku:42", step.token, clientv3.OpPut("stock", step.put), clientv3.OpGet("stock"))
		var stale *fence.StaleError
		switch {
		case step.stale == 0 && err != nil:
			t.Errorf("token %d: %v", step.token, err)
		case step.stale == 0:
			if len(answers) != 2 || answers[0].Put() == nil || answers[1].Get() == nil || string(answers[1].Get().Kvs[0].Value) != step.put {
				t.Errorf("token %d: the answers are %+v", step.token, answers)
			}
		case !errors.As(err, &stale) || *stale != fence.StaleError{Resource: "sku:42", Presented: step.token, Highest: step.stale}:
			t.Errorf("token %d: %v, want stale, with %d", step.token, err, step.stale)
		}
		if got := value(); got != step.is {
			t.Errorf("after token %d there is %q, want %q", step.token, got, step.is)
		}
	}
	if err := Raise(ctx, c, "sku:42", 0); !errors.Is(err, lock.ErrNoToken) {
		t.Errorf("no token: %v", err)
	}
	must(t, Raise(ctx, c, "other", 1))
	must(t, Raise(ctx, c, "other", 1))
}

// If the lock ends while a transaction is under way, its caller still learns that it was
// carried out. If no answer comes, the error says that it may have been.
func TestLockEndsDuringWrite(t *testing.T) {
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
	ctx, cancel := context.WithCancel(t.Context())
	broken := false
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			cancel()
			err := invoke(ctx, method, req, reply, cc, opts...)
			if broken {
				err = status.Error(codes.Unavailable, "the answer is lost")
			}
			return err
		})}})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	must(t, Raise(ctx, c, "r", 1))
	if err := Raise(ctx, c, "r", 1); !errors.Is(err, context.Canceled) || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("after the end of ctx: %v", err)
	}
	broken = true
	if err := Raise(t.Context(), c, "r", 1); !errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("without an answer: %v", err)
	}
}

// A server whose space runs out may carry out a write and then report that.
func TestNoSpaceIsUnconfirmed(t *testing.T) {
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Args: []string{"--quota-backend-bytes", "16000000"}})
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	errs := make([]error, 64)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() {
			_, errs[i] = Txn(t.Context(), c, fmt.Sprintf("r%d", i), 1, clientv3.OpPut(fmt.Sprintf("k%d", i), strings.Repeat("x", 500_000)))
		})
	}
	wg.Wait()
	for i, err := range errs {
		res, e := c.Get(t.Context(), fmt.Sprintf("k%d", i), clientv3.WithCountOnly())
		must(t, e)
		if err != nil && res.Count > 0 && !errors.Is(err, fence.ErrUnconfirmed) {
			t.Errorf("%d was written, though the error is: %v", i, err)
		}
	}
}

// A user with rights on the lock prefix only can keep the tokens there.
func TestPrefix(t *testing.T) {
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
	root, ctx := connect(t, clientv3.Config{Endpoints: e.Addrs()}), t.Context()
	ok := func(_ any, err error) { must(t, err) }
	ok(root.UserAdd(ctx, "root", "secret"))
	ok(root.UserGrantRole(ctx, "root", "root"))
	ok(root.UserAdd(ctx, "app", "secret"))
	ok(root.RoleAdd(ctx, "app"))
	ok(root.RoleGrantPermission(ctx, "app", "interlock/", "interlock0", clientv3.PermissionType(clientv3.PermReadWrite)))
	ok(root.UserGrantRole(ctx, "app", "app"))
	ok(root.AuthEnable(ctx))
	app := connect(t, clientv3.Config{Endpoints: e.Addrs(), Username: "app", Password: "secret"})
	if err := Raise(ctx, app, "r", 6); err == nil || !strings.Contains(err.Error(), "interlock-fence/r") {
		t.Errorf("without rights: %v, want an error that names the key", err)
	}
	f := Prefix("interlock/fence/")
	must(t, f.Raise(ctx, app, "r", 6))
	if err := f.Raise(ctx, app, "r", 5); !errors.Is(err, fence.ErrStale) {
		t.Errorf("5 after 6: %v", err)
	}
}
