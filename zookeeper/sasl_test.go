package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/sasl"
)

// Package kerberos has the long tests that both mechanisms share.

var saslUsers = map[string]string{"user": hard, "other": "other-secret", "quote": `a"b\c,€`}

func needDigestServer(t *testing.T, settings ...string) *testserver.ZooKeeper {
	t.Helper()
	return testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{DigestUsers: saslUsers, Settings: settings})
}

func saslOptions(z *testserver.ZooKeeper, prefix, user string) Options {
	return Options{Tick: z.Tick, Prefix: prefix, SASL: DigestMD5(user, saslUsers[user])}
}

func wantError(t *testing.T, err, class error, text string) {
	t.Helper()
	if !errors.Is(err, class) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v, want %q with %q and no password", err, class, text)
	}
}

func TestDigestMD5(t *testing.T) {
	t.Parallel()
	z := needDigestServer(t, testserver.RequireSASL)
	addr := z.Addrs()[0]
	l, err := lock.Open(t.Context(), login(addr, hard, "/app")+"&sasl=DIGEST-MD5")
	must(t, err)
	defer l.Close()
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	same, st := withStore(t, z.Addrs(), saslOptions(z, "/app", "user"))
	if _, err := same.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("got %v, want ErrHeld", err)
	}
	must(t, st.withSession(t.Context(), func(s *session) error {
		acl, err := s.GetACL(t.Context(), "/app")
		if want := []zk.ACL{{Perms: zk.PermAll, Scheme: "sasl", ID: "user"}}; !slices.Equal(acl, want) {
			t.Errorf("the prefix has the ACL %v, want %v", acl, want)
		}
		return err
	}))
	must(t, h.Release(t.Context()))
	storeOn(t, z.Addrs(), saslOptions(z, "/quote", "quote"))

	_, err = lock.Open(t.Context(), login(addr, "wrong-secret", "/app")+"&sasl=digest-md5")
	wantError(t, err, lock.ErrRefused, "wrong user or password")
	_, err = lock.Open(t.Context(), login(addr, hard, "/app"))
	wantError(t, err, lock.ErrUnsupported, "sasl=digest-md5")
	_, err = New(t.Context(), z.Addrs(), saslOptions(z, "/app", "other"))
	wantError(t, err, lock.ErrRefused, "/app: the SASL login has succeeded")
}

func TestSASL_Mistakes(t *testing.T) {
	t.Parallel()
	for rest, want := range map[string]string{
		"h?sasl=digest-md5":                    "a user and a password",
		"user@h?sasl=digest-md5":               "a user and a password",
		"user:secret@h?sasl=true":              "sasl=digest-md5",
		"user:secret@h?sasl=plain":             "sasl=digest-md5",
		"h?sasl_username=u":                    "sasl=digest-md5",
		"h?jaas=secret":                        "sasl=gssapi",
		"h?keytab=secret":                      "add sasl=gssapi",
		"h?sasl=gssapi&keytab=secret":          "zookeeper/kerberos",
		"h?sasl=false&sasl_mechanism=kerberos": "conflicts",
	} {
		u, err := driver.ParseURL("zk://" + rest)
		must(t, err)
		_, err = parseOptions(u)
		wantError(t, err, lock.ErrInvalid, want)
	}
	o := Options{User: "user", Password: "secret", SASL: DigestMD5("user", "secret")}
	wantError(t, o.check(), lock.ErrInvalid, "either SASL")
	if text := fmt.Sprintf("%v %+[1]v %#[1]v", o.SASL); strings.Contains(text, "secret") {
		t.Errorf("printing the mechanism shows its password: %s", text)
	}
}

// A server that does not require SASL, and lets a client with a wrong password go on without a login.
func TestDigestMD5_OptionalLogin_Long(t *testing.T) {
	t.Parallel()
	z := needDigestServer(t, "allowSaslFailedClients=true")
	c := admin(t, z)
	must(t, c.AddAuth("digest", []byte("user:"+hard)))
	saslACL := []zk.ACL{{Perms: zk.PermAll, Scheme: "sasl", ID: "user"}}
	create := func(t *testing.T, node string, acl ...[]zk.ACL) {
		t.Helper()
		_, err := c.Create(node, nil, 0, slices.Concat(acl...))
		must(t, err)
	}

	t.Run("a wrong password is refused", func(t *testing.T) {
		_, err := New(t.Context(), z.Addrs(), Options{Tick: z.Tick, SASL: DigestMD5("user", "wrong-secret")})
		wantError(t, err, lock.ErrRefused, "wrong user or password")
	})
	t.Run("a new prefix is open only on request", func(t *testing.T) {
		for prefix, param := range map[string]string{"/default": "", "/creator": "&acl=creator", "/open": "&acl=open"} {
			l, err := lock.Open(t.Context(), login(z.Addrs()[0], hard, prefix)+"&sasl=digest-md5"+param)
			must(t, err)
			_, err = l.Acquire(expect.Context(t), "n")
			must(t, err)
			for _, node := range []string{prefix, prefix + "/n~"} { // c has the same password, so no digest login was sent
				if _, _, err := c.Children(node); isDenied(err) == (prefix == "/open") {
					t.Errorf("a stranger lists %s: %v", node, err)
				}
			}
			must(t, l.Close())
		}
	})
	t.Run("a sasl ACL names the parameter", func(t *testing.T) {
		create(t, "/sasl", saslACL)
		_, err := lock.Open(t.Context(), login(z.Addrs()[0], hard, "/sasl"))
		wantError(t, err, lock.ErrRefused, "sasl=digest-md5")
		create(t, "/readable", saslACL, zk.WorldACL(zk.PermRead))
		warnings := storeOn(t, z.Addrs(), Options{Tick: z.Tick, Prefix: "/readable"}).Warnings()
		if !strings.Contains(strings.Join(warnings, ""), "sasl=digest-md5") {
			t.Errorf("got the warnings %q, want one that names the parameter", warnings)
		}
	})
	t.Run("digest and SASL share a prefix", func(t *testing.T) {
		create(t, "/shared", saslACL, zk.DigestACL(zk.PermAll, "user", hard))
		lockers := []lock.Locker{
			lockerOn(t, z.Addrs(), saslOptions(z, "/shared", "user")),
			lockerOn(t, z.Addrs(), Options{Tick: z.Tick, Prefix: "/shared", User: "user", Password: hard}),
		}
		for i, first := range lockers {
			name := fmt.Sprint("job", i)
			h, err := first.Acquire(expect.Context(t), name)
			must(t, err)
			waiter := expect.InBackground(t, lockers[1-i], name)
			within(t, waitLimit, "one waits", func() bool { return len(childrenOf(t, c, "/shared/"+name+"~")) == 2 })
			must(t, h.Release(t.Context()))
			must(t, expect.Next(t, "the waiter", waiter).Release(t.Context()))
		}
	})
	t.Run("a lock from before the sasl entry is an outage", func(t *testing.T) {
		create(t, "/later", saslACL, zk.DigestACL(zk.PermAll, "user", hard))
		create(t, "/later/job~", zk.DigestACL(zk.PermAll, "user", hard))
		_, err := lockerOn(t, z.Addrs(), saslOptions(z, "/later", "user")).TryAcquire(t.Context(), "job")
		wantError(t, err, lock.ErrUnavailable, "setAcl -R")
	})
}

func TestDigestMD5_ServerWithoutSASL(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	o.SASL = DigestMD5("user", "secret")
	_, err := New(t.Context(), z.Addrs(), o)
	wantError(t, err, lock.ErrRefused, "no JAAS file")
}

// A user's own mechanism may misbehave.
func TestSASL_OwnMechanism(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t) // without a JAAS file it answers each response with an empty challenge
	open := func(start sasl.Func) error {
		o.SASL = start
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		_, err := New(ctx, z.Addrs(), o)
		return err
	}
	wantError(t, open(func(context.Context, string) (SASLStep, error) {
		var none SASLStep
		return none, nil
	}), lock.ErrInvalid, "SASL.Start")
	wantError(t, open(func(_ context.Context, host string) (SASLStep, error) {
		return nil, fmt.Errorf("%w: not for %s", lock.ErrRefused, host)
	}), lock.ErrRefused, "not for 127.0.0.1")
	wantError(t, open(func(context.Context, string) (SASLStep, error) {
		return func([]byte) ([]byte, bool, error) { return []byte("again"), false, nil }, nil
	}), lock.ErrUnavailable, "rounds")
}

// Separate servers are found only in sessions of their own, which must log in too.
func TestOpen_SeparateServersThatRequireALogin_Long(t *testing.T) {
	t.Parallel()
	for scheme, o := range map[string]Options{"digest": {User: "user", Password: hard}, "sasl": {SASL: DigestMD5("user", hard)}} {
		settings := []string{"enforce.auth.enabled=true", "enforce.auth.schemes=" + scheme}
		a, b := needDigestServer(t, settings...), needDigestServer(t, settings...)
		o.Tick = a.Tick
		st, err := newStore(contract.WithReadOnly(t.Context()), append(a.Addrs(), b.Addrs()...), o, nil)
		if err == nil {
			must(t, st.Close())
		}
		wantError(t, err, lock.ErrUnsupported, "not members of one ensemble")
	}
}
