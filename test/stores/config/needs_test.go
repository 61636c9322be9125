package config_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestMain(m *testing.M) {
	testserver.IsolateAWS()
	driver.Register(func(context.Context, *driver.URL) (driver.Store, error) { return unsuitable{memstore.New()}, nil }, "unsuitable")
	m.Run()
}

// unsuitable meets no need, so that Open suggests other stores.
type unsuitable struct{ driver.Store }

func (unsuitable) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{Backend: "unsuitable", MinTTL: 7 * time.Second, MaxTTL: 7 * time.Second}}
}

func needs() map[string]config.Entry {
	all := map[string]config.Entry{
		"shared": {Shared: true}, "slots": {Slots: true}, "records": {Records: true}, "tickets": {Tickets: true},
		"extend": {Extend: true}, "leader": {Leader: true},
	}
	for level := lock.FencingVolatile; level <= lock.FencingConsensus; level++ {
		all[level.String()] = config.Entry{Purpose: config.Correctness, Fencing: level}
	}
	for ttls := range strings.FieldsSeq("99ms 999ms 1s 2s 11s 12s 20500ms 40s 41s 60s 61s 24h 25h 720h 721h 21s,22s,23s 21s,22s,23s,24s") {
		all[ttls] = config.Entry{TTLs: config.List{ttls}}
	}
	for ttls := range strings.FieldsSeq("35s 36s 56s 21s,22s 21s,22s,23s") {
		all["leader,"+ttls] = config.Entry{Leader: true, TTLs: config.List{ttls}}
	}
	return all
}

func openAndClose(t *testing.T, url string, e config.Entry) error {
	e.URL, e.Purpose = config.Secret(url), cmp.Or(e.Purpose, config.Efficiency)
	set, err := config.Config{Lockers: map[string]config.Entry{"a": e}}.Open(expect.Context(t))
	if err == nil {
		expect.OK(t, set.Close())
	}
	return err
}

// use makes the calls that e announces, and holds their locks at the same time.
func use(t *testing.T, url string, e config.Entry) error {
	ctx, name := expect.Context(t), t.Name()
	if e.Purpose == config.Correctness && (strings.HasPrefix(url, "redis") || strings.HasPrefix(url, "redlock")) {
		url = catalog.WithQuery(url, "fencing=counter") // as the entry does
	}
	l, err := lock.Open(ctx, url)
	expect.OK(t, err)
	defer l.Close()
	held, err := l.Acquire(ctx, name+"/default")
	expect.OK(t, err)
	ttl := held.TTL()
	for text := range strings.FieldsFuncSeq(e.TTLs[0], func(r rune) bool { return r == ',' }) {
		ttl, err = time.ParseDuration(text)
		expect.OK(t, err)
		if _, err := l.Acquire(ctx, name+"/"+text, lock.TTL(ttl)); err != nil {
			return err
		}
	}
	switch {
	case e.Shared:
		_, err = l.Acquire(ctx, name, lock.Shared())
	case e.Slots:
		_, err = l.Acquire(ctx, name, lock.Slots(3))
	case e.Extend:
		err = held.Extend(ctx, ttl+time.Second)
	case e.Records:
		err = once.Do(ctx, l, name, time.Now().Truncate(time.Hour), func(context.Context, once.Run) error { return nil })
	case e.Tickets:
		if held, err = l.Acquire(ctx, name, lock.Detachable()); err == nil {
			_, err = held.Detach(ctx, ttl)
		}
	case e.Leader:
		led := errors.New("led")
		err = leader.Run(ctx, l, name, func(context.Context, leader.Term) error { return led }, leader.LockOptions(lock.TTL(ttl)))
		if errors.Is(err, led) {
			return nil
		}
		err = cmp.Or(err, ctx.Err())
	case e.Purpose == config.Correctness:
		var fenced *lock.FencedLocker
		if fenced, err = lock.Fenced(l, e.Fencing); err == nil {
			_, err = fenced.Acquire(ctx, name)
		}
	}
	return err
}

// refusal returns the class of err.
func refusal(t *testing.T, err error) error {
	for _, class := range []error{lock.ErrInvalid, lock.ErrUnsupported, lock.ErrNoToken} {
		if errors.Is(err, class) {
			return class
		}
	}
	expect.OK(t, err)
	return nil
}

func TestOpen_Need_IsAcceptedIfItsCallWorks(t *testing.T)       { needsOnStores(t, false) }
func TestOpen_Need_IsAcceptedIfItsCallWorks_Extra(t *testing.T) { needsOnStores(t, true) }

func needsOnStores(t *testing.T, extra bool) {
	expect.Slow(t)
	stores := catalog.Stores()
	stores["s3"], stores["mongodb"] = catalog.Named("s3-minio"), catalog.Named("mongodb-replica-set")
	for scheme, s := range stores {
		if s.Extra != extra {
			continue
		}
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			url := s.Deploy(t, catalog.Options{Rights: []string{"+incr"}}).URL // for fencing=counter on Redis
			if scheme == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off")
			}
			for name, e := range needs() {
				t.Run(name, func(t *testing.T) { checkNeed(t, scheme, url, e) })
			}
		})
	}
}

func checkNeed(t *testing.T, scheme, url string, e config.Entry) {
	opened, called := openAndClose(t, url, e), use(t, url, e)
	if !errors.Is(refusal(t, opened), refusal(t, called)) {
		t.Errorf("Open: %v\nthe call: %v", opened, called)
	}
	if opened == nil && e.Purpose != config.Correctness {
		e.StartIfDown = true // adds the checks that need no server
		expect.OK(t, openAndClose(t, url, e))
	}
	advice := fmt.Sprint(openAndClose(t, "unsuitable://", e))
	suggested := regexp.MustCompile(" " + regexp.QuoteMeta(scheme) + `://\??([^,\s]*)`).FindStringSubmatch(advice)
	if suggested != nil && suggested[1] != "" {
		url = catalog.WithQuery(url, suggested[1])
		called = errors.Join(openAndClose(t, url, e), use(t, url, e))
	}
	if scheme != "file" && (suggested != nil) != (called == nil) {
		t.Errorf("the advice: %s\nthe call: %v", advice, called)
	}
}

func TestOpen_StoreIsDown_RefusesWhatNoServerCouldDo(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{})
	expect.OK(t, server.Kill())
	for _, c := range []struct {
		url     string
		entry   config.Entry
		refusal string
	}{
		{"postgresql://app@%s/shop", config.Entry{Records: true}, "postgres+table://"},
		{"redis://%s?token_base=5", config.Entry{}, "redis://?fencing=counter"},
		{"zk://%s", config.Entry{Tickets: true}, "tickets"},
		{"etcd://%s", config.Entry{TTLs: config.List{"3s, 4s, 5s, 6s"}}, "4 different TTLs"},
		{"etcd://%s?ttl=2500ms", config.Entry{}, "use 2s or 3s"},
		{"redlock://%s?max_ttl=20s", config.Entry{TTLs: config.List{"40s"}}, "redlock://?max_ttl=40s"},
		{"zk://%s", config.Entry{TTLs: config.List{"1s, 5m"}}, ""},
	} {
		c.entry.StartIfDown = true
		err := openAndClose(t, fmt.Sprintf(c.url, server.Addr()), c.entry)
		if (refusal(t, err) == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: got %v, want %q", c.url, err, c.refusal)
		}
	}
}

func TestOpen_TTLInTheURLIsRefused_SuggestsStores(t *testing.T) {
	url := catalog.Named("redlock").Deploy(t, catalog.Options{}).URL
	err := openAndClose(t, catalog.WithQuery(url, "ttl=5m"), config.Entry{Leader: true})
	if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "redlock://?max_ttl=5m5s") {
		t.Errorf("got %v", err)
	}
}
