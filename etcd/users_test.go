package etcd

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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

func TestOpen_OldServerAndPasswordNotUTF8_LogsIn(t *testing.T) {
	t.Parallel()
	const password = "caf\xe9"
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, System: true, Args: []string{"--bcrypt-cost=4"}})
	c, ctx := clientOf(t, e.Addrs()), expect.Context(t)
	add := &pb.PutRequest{Key: []byte("root"), Value: []byte(password)} // encoded like an AuthUserAddRequest
	err := c.ActiveConnection().Invoke(ctx, pb.Auth_UserAdd_FullMethodName, add, new(pb.AuthUserAddResponse))
	if err != nil && strings.Contains(err.Error(), "invalid UTF-8") {
		t.Skip("this etcd accepts only UTF-8")
	}
	must(t, err)
	_, err = c.UserGrantRole(ctx, "root", "root")
	must(t, err)
	_, err = c.AuthEnable(ctx)
	must(t, err)
	_, err = openURL(t, login(e, "root", password, "")).TryAcquire(ctx, "n")
	must(t, err)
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

// A client cannot refresh its Config.Token. The test prefers an old etcd, which keeps a lease alive
// without a valid token.
func TestAcquire_ConfigTokenRevoked_Refused(t *testing.T) {
	t.Parallel()
	e := addUsers(t, testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, System: true, Args: []string{"--bcrypt-cost=4"}}))
	root, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "root", Password: hard, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = root.Close() })
	auth, err := root.Authenticate(expect.Context(t), "app", hard)
	must(t, err)
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Token: auth.Token, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	l, err := New(expect.Context(t), c, Options{Prefix: "app"}, lock.TTL(3*time.Second))
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	released, err := l.Acquire(expect.Context(t), "released")
	must(t, err)
	held, err := l.Acquire(expect.Context(t), "held")
	must(t, err)

	_, err = root.UserChangePassword(expect.Context(t), "app", "other") // revokes the user's tokens
	must(t, err)
	_, acquireErr := l.Acquire(expect.Context(t), "free")
	_, newErr := New(expect.Context(t), c, Options{Prefix: "app"})
	for call, err := range map[string]error{"Acquire": acquireErr, "New": newErr, "Release": released.Release(expect.Context(t))} {
		if !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "new Token") || strings.Contains(err.Error(), auth.Token) {
			t.Errorf("%s: got %v, want ErrRefused with advice and without the token", call, err)
		}
	}
	rival := openURL(t, "etcd://"+url.UserPassword("root", hard).String()+"@"+e.Addrs()[0]+"/app")
	for _, name := range []string{"released", "held"} {
		next(t, "the rival for "+name, acquireInBackground(t, rival, name))
	}
	if held.Err() == nil {
		t.Error("the lock has two holders")
	}
}

// withChangingRights returns Lockers of app and root, and a function that sets the permission of app.
// It prefers an old etcd: 3.4 lets a user who may only read keep a lease alive, and 3.7 does not.
func withChangingRights(t *testing.T) (app, root lock.Locker, permit func(permission string)) {
	e := addUsers(t, testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, System: true, Args: []string{"--bcrypt-cost=4"}}))
	as := func(user string) lock.Locker {
		return openURL(t, "etcd://"+url.UserPassword(user, hard).String()+"@"+e.Addrs()[0]+"/app")
	}
	admin, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "root", Password: hard, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = admin.Close() })
	return as("app"), as("root"), func(permission string) {
		kind, err := clientv3.StrToPermissionType(permission)
		must(t, err)
		_, err = admin.RoleGrantPermission(expect.Context(t), "locks", "app/", clientv3.GetPrefixRangeEnd("app/"), kind)
		must(t, err)
	}
}

func wantReleaseDenied(t *testing.T, h *lock.Handle) {
	t.Helper()
	if err := h.Release(t.Context()); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Fatalf("Release: got %v, want a denied permission", err)
	}
}

// The keys of a holder and of a waiter cannot be deleted, and share their leases with another lock
// and with other waiters.
func TestRelease_DeniedKeyExpiresDespiteSharedLease(t *testing.T) {
	t.Parallel()
	app, root, permit := withChangingRights(t)
	const ttl = 3 * time.Second
	acquire := func(l lock.Locker, name string, ttl time.Duration) *lock.Handle {
		h, err := l.Acquire(expect.Context(t), name, lock.TTL(ttl))
		must(t, err)
		return h
	}
	ctx, giveUp := context.WithCancel(expect.Context(t))
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer giveUp()
	waitBehindRoot := func(name string, ttl time.Duration) *lock.Handle {
		h := acquire(root, name, time.Minute)
		waiters.Go(func() { _, _ = app.Acquire(ctx, name, lock.TTL(ttl)) })
		within(t, 30*time.Second, "a waiter for "+name, func() bool {
			entries, _ := lock.Inspect(t.Context(), root, name)
			return len(entries) == 2
		})
		return h
	}
	released := acquire(app, "released", ttl)
	acquire(app, "other", ttl)
	waitBehindRoot("same-ttl", ttl)
	awaited := waitBehindRoot("awaited", time.Minute)
	waitBehindRoot("other-ttl", time.Hour)

	permit("read")
	defer permit("readwrite") // for Close
	wantReleaseDenied(t, released)
	must(t, awaited.Release(t.Context()))
	for _, name := range []string{"released", "awaited"} {
		next(t, "the rival for "+name, acquireInBackground(t, root, name))
	}
}

func TestRelease_BrieflyDeniedKeepsOtherLocks(t *testing.T) {
	t.Parallel()
	app, root, permit := withChangingRights(t)
	released, err := app.Acquire(expect.Context(t), "released", lock.TTL(time.Minute))
	must(t, err)
	other, err := app.Acquire(expect.Context(t), "other", lock.TTL(time.Minute))
	must(t, err)

	permit("read")
	wantReleaseDenied(t, released)
	permit("readwrite")
	next(t, "the rival", acquireInBackground(t, root, "released"))
	must(t, other.Extend(t.Context(), other.TTL()))
	must(t, other.Release(t.Context()))
}
