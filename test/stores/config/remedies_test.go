package config_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestTTL_Refused_ItsRemedyWorks(t *testing.T)       { remediesOnStores(t, false) }
func TestTTL_Refused_ItsRemedyWorks_Extra(t *testing.T) { remediesOnStores(t, true) }

func remediesOnStores(t *testing.T, extra bool) {
	expect.Slow(t)
	stores := catalog.Stores()
	stores["s3"] = catalog.Named("s3-minio")
	for scheme, s := range stores {
		if s.Extra != extra {
			continue
		}
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			url := deployedURL(t, s)
			l := openLocker(t, url)
			followRemedies(t, l, callsWithTTL(t, l, url))
			followRemedyForManyTTLs(t, openLocker(t, url))
			if !l.Guarantees().Extend {
				followRemedyForExtend(t, l)
			}
		})
	}
}

func deployedURL(t *testing.T, s catalog.Setup, settings ...string) (url string) {
	url = s.Deploy(t, catalog.Options{Settings: settings}).URL
	if s.Name == "redlock" {
		url = catalog.WithQuery(url, "quarantine=off")
	}
	return url
}

func openLocker(t *testing.T, url string) lock.Locker {
	l, err := lock.Open(expect.Context(t), url)
	expect.OK(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// remedyIn returns the last group of pattern in a refusal, or the whole match.
func remedyIn(t *testing.T, err error, pattern string) string {
	t.Helper()
	t.Log(err)
	found := regexp.MustCompile(pattern).FindStringSubmatch(fmt.Sprint(err))
	if refusal(t, err) == nil || found == nil {
		t.Fatalf("got %v, want a refusal with %q", err, pattern)
	}
	return found[len(found)-1]
}

func lockOnce(t *testing.T, l lock.Locker, opts ...lock.Option) error {
	return lock.Do(expect.Context(t), l, rand.Text(), func(context.Context, *lock.Handle) error { return nil }, opts...)
}

// callsWithTTL returns every way in which l takes a TTL.
func callsWithTTL(t *testing.T, l lock.Locker, url string) []func(time.Duration) error {
	calls := []func(time.Duration) error{
		func(ttl time.Duration) error { return lockOnce(t, l, lock.TTL(ttl), lock.MaxHold(time.Hour-1)) },
		func(ttl time.Duration) error {
			opened, err := lock.Open(expect.Context(t), catalog.WithQuery(url, "ttl="+ttl.String()))
			if err != nil {
				return err
			}
			return opened.Close()
		},
		func(ttl time.Duration) error {
			ctx, led := expect.Context(t), errors.New("led")
			err := leader.Run(ctx, l, rand.Text(), func(context.Context, leader.Term) error { return led }, leader.LockOptions(lock.TTL(ttl)))
			if errors.Is(err, led) {
				return nil
			}
			return errors.Join(err, ctx.Err())
		},
	}
	if l.Guarantees().Extend {
		calls = append(calls, func(ttl time.Duration) error {
			return lock.Do(expect.Context(t), l, rand.Text(), func(ctx context.Context, h *lock.Handle) error { return h.Extend(ctx, ttl) })
		})
	}
	if l.Guarantees().Detach {
		calls = append(calls, func(ttl time.Duration) error {
			h, err := l.Acquire(expect.Context(t), rand.Text(), lock.Detachable())
			expect.OK(t, err)
			_, err = h.Detach(expect.Context(t), ttl)
			return err
		})
	}
	return calls
}

func followRemedies(t *testing.T, l lock.Locker, calls []func(time.Duration) error) {
	g := l.Guarantees()
	for _, call := range calls {
		for ttl, mayWork := range map[time.Duration]bool{
			g.MinTTL / 2: false, 2 * g.MaxTTL: false, 8*time.Second - 1: false, g.MaxTTL: true, 20500 * time.Millisecond: true,
		} {
			err := call(ttl)
			if err == nil && mayWork {
				continue
			}
			named, err := time.ParseDuration(remedyIn(t, err, `: use (?:a TTL of )?(\S+) or `))
			expect.OK(t, err)
			err = call(named)
			if named <= 2*time.Second && errors.Is(err, lock.ErrLost) {
				continue // it was granted, and a busy machine can pause for that long
			}
			expect.OK(t, err)
		}
	}
}

func followRemedyForManyTTLs(t *testing.T, l lock.Locker) {
	for work := 20 * time.Second; work < 26*time.Second; work += time.Second {
		if _, err := l.Acquire(expect.Context(t), rand.Text(), lock.TTL(work)); err != nil {
			remedyIn(t, err, "one TTL .* MaxHold")
			expect.OK(t, lockOnce(t, l, lock.TTL(20*time.Second), lock.MaxHold(work)))
		}
	}
}

func followRemedyForExtend(t *testing.T, l lock.Locker) {
	ctx := expect.Context(t)
	h, err := l.Acquire(ctx, rand.Text(), lock.NoRenew())
	expect.OK(t, err)
	remedyIn(t, h.Extend(ctx, h.TTL()+time.Second), "with Confirm")
	remedyIn(t, h.Extend(ctx, 2*l.Guarantees().MaxTTL), "with Confirm")
	expect.OK(t, h.Confirm(ctx))
}

func TestTTL_RefusedByAPair_TheNamedSettingsAllowIt(t *testing.T) {
	expect.Slow(t)
	redlock := deployedURL(t, catalog.Named("redlock"))
	pairOf := func(first, second string) lock.Locker {
		l, err := migrate.Both(openLocker(t, first), openLocker(t, second))
		expect.OK(t, err)
		t.Cleanup(func() { _ = l.Close() })
		return l
	}
	long, short := lock.TTL(10*time.Minute), lock.TTL(8*time.Second)
	stock := pairOf(redlock, deployedURL(t, catalog.Named("zookeeper")))
	remedyIn(t, lockOnce(t, stock, short), "lower tickTime .* tick in the URL")
	err := lockOnce(t, stock, long)
	zooKeeper := deployedURL(t, catalog.Named("zookeeper"), "tickTime=1000", "maxSessionTimeout="+remedyIn(t, err, `maxSessionTimeout to (\S+)`))
	changed := pairOf(catalog.WithQuery(redlock, "max_ttl="+remedyIn(t, err, `max_ttl to (\S+)`)), catalog.WithQuery(zooKeeper, "tick=1s"))
	expect.OK(t, lockOnce(t, changed, long))
	expect.OK(t, lockOnce(t, changed, short))
}
