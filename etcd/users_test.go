package etcd

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const hard = "p%3A/s @:é#?"

// withUsers starts an etcd on which only root and app have permissions, and app only
// under its prefix.
func withUsers(t *testing.T, args ...string) *testserver.Etcd {
	return addUsers(t, testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Args: args}))
}

func addUsers(t *testing.T, e *testserver.Etcd) *testserver.Etcd {
	c, ctx := clientOf(t, e.Addrs()), t.Context()
	for _, step := range []func() error{
		func() error { _, err := c.UserAdd(ctx, "root", hard); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.UserAdd(ctx, "app", hard); return err },
		func() error { _, err := c.RoleAdd(ctx, "locks"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "locks", "app/", clientv3.GetPrefixRangeEnd("app/"), clientv3.PermissionType(clientv3.PermReadWrite))
			return err
		},
		func() error { _, err := c.UserGrantRole(ctx, "app", "locks"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	} {
		must(t, step())
	}
	return e
}

func login(e *testserver.Etcd, user, password, rest string) string {
	return "etcd://" + user + ":" + url.QueryEscape(password) + "@" + e.Members[0].Addr() + rest
}

func TestUsers(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	escaped := strings.ReplaceAll(url.QueryEscape(hard), "+", "%20")
	good := "etcd://app:" + escaped + "@" + e.Members[0].Addr() + "/app"
	l, err := lock.Open(t.Context(), good)
	must(t, err)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Extend(t.Context(), h.TTL()))
	must(t, h.Release(t.Context()))
	must(t, l.Close())
	for what, c := range map[string]struct{ url, says string }{
		"a wrong password":       {login(e, "app", "wrong-secret", "/app"), "wrong user or password"},
		"no user":                {"etcd://" + e.Members[0].Addr() + "/app", "user"},
		"another's part of etcd": {"etcd://app:" + escaped + "@" + e.Members[0].Addr() + "/other", "rights"},
	} {
		_, err := lock.Open(t.Context(), c.url)
		if err == nil || !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want ErrRefused with %q", what, err, c.says)
		} else if strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), hard) {
			t.Errorf("%s: the error shows the password: %v", what, err)
		}
	}
}

// A token of authentication that expired, as simple ones do, is renewed.
func TestAuthTokenExpires_Long(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4", "--auth-token-ttl", "1")
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "app", Password: hard, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	l, err := New(t.Context(), c, Options{Prefix: "app"})
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	h, err := l.Acquire(expect.Context(t), "held", lock.TTL(6*time.Second))
	must(t, err)
	waiter := acquireInBackground(t, l, "held", lock.TTL(6*time.Second))
	time.Sleep(8 * time.Second) // several lives of the token, and more than a TTL
	if err := h.Err(); err != nil {
		t.Errorf("the lock was lost: %v", err)
	}
	other, err := l.Acquire(expect.Context(t), "other")
	must(t, err)
	must(t, other.Release(t.Context()))
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
}

func TestTryAcquire_PasswordChanged(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	l := openURL(t, "etcd://"+url.UserPassword("app", hard).String()+"@"+e.Addrs()[0]+"/app")
	root, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "root", Password: hard, Logger: zap.NewNop()})
	must(t, err)
	defer root.Close()
	_, err = root.UserChangePassword(t.Context(), "app", "other")
	must(t, err)
	before, began := loginsAt(t, e), time.Now()
	for range 20 {
		if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrRefused) {
			t.Fatalf("got %v, want ErrRefused", err)
		}
	}
	if n, took := loginsAt(t, e)-before, time.Since(began); n > 2*(1+int(took/refusalPause)) {
		t.Errorf("%d logins in %v", n, took)
	}
	_, err = root.UserChangePassword(t.Context(), "app", hard)
	must(t, err)
	within(t, 30*time.Second, "a lock, once the password is right again", func() bool {
		_, err := l.TryAcquire(t.Context(), "n")
		return err == nil
	})
}
