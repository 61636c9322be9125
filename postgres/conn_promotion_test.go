package postgres

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// noticeLimit is well below the 8 s after which a store first probes, and leaves room for a busy machine.
const noticeLimit = 3 * time.Second

// listedPair is a primary behind a proxy, and its standby.
type listedPair struct {
	proxy            *faultproxy.Proxy
	primary, standby *testserver.Postgres
}

func startListedPair(t *testing.T) listedPair {
	primary := own(t)
	proxy, _ := via(t, primary)
	return listedPair{proxy, primary, testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: primary})}
}

func urlOf(hosts ...string) string {
	return "postgres://postgres@" + strings.Join(hosts, ",") + "/postgres?sslmode=disable"
}

func hold(t *testing.T, l lock.Locker, name string) *lock.Handle {
	t.Helper()
	h, err := l.Acquire(expect.Context(t), name)
	must(t, err)
	return h
}

// clientsOf returns a function that counts the connections of Lockers.
func clientsOf(t *testing.T, server *testserver.Postgres) func() int {
	admin := poolOf(t, server.URL())
	return func() (n int) {
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'interlock%'").Scan(&n))
		return n
	}
}

func wantLostSoon(t *testing.T, holders map[string]*lock.Handle) {
	t.Helper()
	began := time.Now()
	for what, h := range holders {
		within(t, time.Minute, what+" is lost", func() bool { return errors.Is(h.Err(), lock.ErrLost) })
		if took := time.Since(began); took > noticeLimit {
			t.Errorf("%s was lost after %v", what, took)
		}
	}
	t.Logf("all were lost after %v", time.Since(began))
}

func TestPromotion_OldHostIsSilent_HoldersLearnSoon(t *testing.T) {
	t.Parallel()
	p := startListedPair(t)
	dead, _ := via(t, p.standby)
	dead.SetMode(faultproxy.Blackhole)
	var moved atomic.Bool
	current := func() string {
		if moved.Load() {
			return p.standby.Addr()
		}
		return p.proxy.Addr()
	}
	lockers := map[string]lock.Locker{
		"listed first":        openURL(t, urlOf(p.standby.Addr(), p.proxy.Addr())),
		"listed last":         openURL(t, urlOf(p.proxy.Addr(), p.standby.Addr())),
		"after a silent host": openURL(t, urlOf(p.proxy.Addr(), dead.Addr(), p.standby.Addr())+"&target_session_attrs=read-write"),
		"by a host name": lockerWith(t, urlOf("db.test"), func(c *pgxpool.Config) {
			c.ConnConfig.LookupFunc = func(context.Context, string) ([]string, error) { return []string{current()}, nil }
		}),
	}
	holders := make(map[string]*lock.Handle)
	for name, l := range lockers {
		holders[name] = hold(t, l, name)
	}
	p.proxy.SetMode(faultproxy.Blackhole)
	time.Sleep(noticeLimit) // the sessions count as silent by now
	for name, h := range holders {
		if err := h.Err(); err != nil {
			t.Errorf("%s, before the promotion: %v", name, err)
		}
	}
	must(t, p.standby.Promote(expect.Context(t)))
	moved.Store(true)
	wantLostSoon(t, holders)

	rival := openURL(t, p.standby.URL())
	for name, l := range lockers {
		hold(t, l, name)
		if _, err := rival.TryAcquire(t.Context(), name); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%s, at the new primary: %v", name, err)
		}
	}
}

func TestPromotion_OldPrimaryKeepsRunning_HoldersLearnSoon(t *testing.T) {
	t.Parallel()
	p := startListedPair(t)
	first, last := openURL(t, urlOf(p.standby.Addr(), p.proxy.Addr())), openURL(t, urlOf(p.proxy.Addr(), p.standby.Addr()))
	idle := openURL(t, urlOf(p.standby.Addr(), p.proxy.Addr()))
	must(t, hold(t, idle, "brief").Release(t.Context()))
	holders := map[string]*lock.Handle{"listed first": hold(t, first, "first"), "listed last": hold(t, last, "last")}
	clients := clientsOf(t, p.standby)
	within(t, noticeLimit, "the holders poll the standby", func() bool { return clients() >= len(holders) })
	time.Sleep(pgconnect.PollInterval) // for their first answers
	must(t, p.standby.Promote(expect.Context(t)))
	wantLostSoon(t, holders)
	if h, err := idle.TryAcquire(t.Context(), "late"); err == nil { // its session predates the promotion
		wantLostSoon(t, map[string]*lock.Handle{"a later lock": h})
	}

	// Each Locker goes on where a new process with its URL would connect, and keeps its locks there.
	holders = map[string]*lock.Handle{p.standby.URL(): hold(t, first, "n"), p.primary.URL(): hold(t, last, "n")}
	time.Sleep(3 * pgconnect.PollInterval)
	for url, h := range holders {
		if _, err := openURL(t, url).TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) || h.Err() != nil {
			t.Errorf("at %s a rival gets %v, and the holder has %v", url, err, h.Err())
		}
	}
}

// A load balancer or a virtual address leaves the old connection open and silent.
func TestPromotion_BehindOneAddress_HolderLearnsSoon(t *testing.T) {
	t.Parallel()
	p := startListedPair(t)
	var target atomic.Value
	target.Store(p.proxy.Addr())
	h := hold(t, lockerWith(t, p.primary.URL(), func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, target.Load().(string))
		}
	}), "n")
	target.Store(p.standby.Addr())
	p.proxy.SetMode(faultproxy.Blackhole)
	clients := clientsOf(t, p.standby)
	within(t, 2*noticeLimit, "the holder polls its own address", func() bool { return clients() > 0 })
	must(t, p.standby.Promote(expect.Context(t)))
	wantLostSoon(t, map[string]*lock.Handle{"the lock": h})
}

func TestPromotion_NoNewPrimary_LocksAreKept(t *testing.T) {
	t.Parallel()
	p := startListedPair(t)
	readOnly := own(t, "default_transaction_read_only=on") // as before an upgrade by logical replication
	standbyProxy, _ := via(t, p.standby)
	url := urlOf(p.proxy.Addr(), p.primary.Addr(), standbyProxy.Addr(), readOnly.Addr()) + "&target_session_attrs=read-write"
	l := openURL(t, url)
	clients := clientsOf(t, p.standby)
	time.Sleep(2 * pgconnect.PollInterval)
	if n := clients(); n != 0 {
		t.Errorf("an idle Locker has %d connections to the standby", n)
	}
	h := hold(t, l, "n")
	hold(t, l, "other")
	within(t, noticeLimit, "one connection to the standby", func() bool { return clients() == 1 })

	standbyProxy.Cut()
	p.proxy.SetMode(faultproxy.HoldReplies)
	time.Sleep(noticeLimit + 2*pgconnect.PollInterval)
	p.proxy.SetMode(faultproxy.Pass)
	must(t, h.Confirm(expect.Context(t)))
	must(t, l.Close())
	within(t, noticeLimit, "Close disconnects from the standby", func() bool { return clients() == 0 })
}

func TestPromotion_TableLacksALock_OnlyItsHolderLosesIt(t *testing.T) {
	t.Parallel()
	p := startListedPair(t)
	primary, standby := poolOf(t, p.primary.URL()), poolOf(t, p.standby.URL())
	await := func(what, query string) {
		within(t, time.Minute, what, func() (ok bool) {
			must(t, primary.QueryRow(t.Context(), query).Scan(&ok))
			return ok
		})
	}
	lockers := map[string]lock.Locker{
		"listed first": openURL(t, asTable(urlOf(p.standby.Addr(), p.proxy.Addr()))+"&ttl=10m"), // no renewal finds the loss
		"listed last":  openURL(t, asTable(urlOf(p.proxy.Addr(), p.standby.Addr()))+"&ttl=10m"),
	}
	kept, lost := make(map[string]*lock.Handle), make(map[string]*lock.Handle)
	for name, l := range lockers {
		kept[name] = hold(t, l, name)
		lost[name+", extended"] = hold(t, l, name+", extended")
	}
	await("the standby to catch up", "SELECT count(*) = 1 FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_flush_lsn()")
	execAll(t, standby, "ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()")
	await("the standby to disconnect", "SELECT count(*) = 0 FROM pg_stat_replication")
	for name, l := range lockers {
		must(t, lost[name+", extended"].Extend(expect.Context(t), time.Hour))
		lost[name+", new"] = hold(t, l, name+", new")
	}
	p.proxy.SetMode(faultproxy.Blackhole)
	time.Sleep(noticeLimit) // the Lockers poll the standby by now
	for _, h := range lost {
		must(t, h.Err())
	}
	must(t, p.standby.Promote(expect.Context(t)))
	wantLostSoon(t, lost)
	for name, h := range kept {
		within(t, time.Minute, name+" is confirmed at the new primary", func() bool {
			must(t, h.Err())
			return h.Confirm(expect.Context(t)) == nil
		})
	}
}
