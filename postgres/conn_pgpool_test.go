package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// Settings of Pgpool-II.
const (
	functionList   = "write_function_list = 'nextval,setval'"
	readsOnStandby = "backend_weight0 = 0"
	byStatement    = "statement_level_load_balance = on"
)

// replicated is a primary, and a standby that replays nothing after its start.
type replicated []*testserver.Postgres

func startReplicated(t *testing.T) replicated {
	primary := own(t)
	execAll(t, poolOf(t, primary.URL()), "CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app")
	standby := testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: primary})
	execAll(t, poolOf(t, standby.URL()), "SELECT pg_wal_replay_pause()")
	return replicated{primary, standby}
}

// pgpool returns a URL. Its database is not postgres, whose connections Pgpool would not reuse.
func (r replicated) pgpool(t *testing.T, settings ...string) string {
	return "postgres://app@" + testserver.NeedPgpool(t, r, settings...).Addr() + "/shop?sslmode=disable"
}

func asTable(url string) string { return strings.Replace(url, "://", "+table://", 1) }

func findingsOf(t *testing.T, st *store) string {
	findings, err := st.Checkup(expect.Context(t))
	must(t, err)
	return fmt.Sprint(findings)
}

func TestPgpool_LocksWouldReachStandby_AreRefused(t *testing.T) {
	t.Parallel()
	url := startReplicated(t).pgpool(t, functionList, readsOnStandby)
	wantOpenError(t, url, lock.ErrUnsupported, "postgres+table://")
	ctx := expect.Context(t)
	must(t, pgx.BeginFunc(ctx, poolOf(t, url), func(tx pgx.Tx) error {
		if err := InTx(ctx, tx, "", "n"); !errors.Is(err, lock.ErrUnsupported) {
			t.Errorf("InTx: got %v, want ErrUnsupported", err)
		}
		if n, err := (pgxTx{tx}).exec(ctx, txSQL(txConfirm, 1, array(), 0)); n != 0 || err != nil {
			t.Errorf("the standby has confirmed %d locks after a wait: %v", n, err)
		}
		return nil
	}))

	table, err := lock.Open(ctx, asTable(url))
	must(t, err)
	defer table.Close()
	observer, err := lock.Open(contract.WithReadOnly(ctx), asTable(url))
	must(t, err)
	defer observer.Close()
	must(t, lock.Do(ctx, table, "n", func(ctx context.Context, _ *lock.Handle) error {
		holders, err := lock.Inspect(ctx, observer, "n")
		if len(holders) != 1 {
			t.Errorf("the table shows %d holders", len(holders))
		}
		return err
	}))
}

func TestPgpool_Attempts_ExclusiveOrRefused_Long(t *testing.T) {
	servers := startReplicated(t)
	for name, settings := range map[string][]string{
		"default": nil, "function list": {functionList}, "function list by statement": {functionList, byStatement},
	} {
		t.Run(name, func(t *testing.T) {
			url := servers.pgpool(t, settings...)
			if refused := countRefusals(t, url); (refused > 0) != (settings != nil) {
				t.Errorf("%d advisory locks were refused", refused)
			}
			if refused := countRefusals(t, asTable(url)); refused > 0 {
				t.Errorf("%d locks of the table were refused", refused)
			}
		})
	}
	url := servers.pgpool(t, functionList, "backend_weight1 = 3")
	within(t, time.Minute, "a store that opens", func() bool {
		st, err := storeFromPool(t.Context(), poolOf(t, url), Options{})
		if err == nil {
			defer st.Close()
			if found := findingsOf(t, st); !strings.Contains(found, "to a standby") {
				t.Errorf("doctor finds only %s", found)
			}
		}
		return err == nil
	})
}

// countRefusals makes 500 attempts on one lock, each with a new Locker, and checks that no holds overlap.
func countRefusals(t *testing.T, url string) int32 {
	var holders, held, overlaps, refused atomic.Int32
	attempt := func() error {
		ctx := expect.Context(t)
		l, err := lock.Open(ctx, url)
		if err != nil {
			return err
		}
		defer l.Close()
		return lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error {
			defer holders.Add(-1)
			if held.Add(1); holders.Add(1) > 1 {
				overlaps.Add(1)
			}
			time.Sleep(10 * time.Millisecond)
			return nil
		}, lock.TTL(20*time.Second)) // not the Locker's, so that it needs another session than the first
	}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 125 {
				if err := attempt(); errors.Is(err, lock.ErrUnsupported) && strings.Contains(err.Error(), "postgres+table://") {
					refused.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	t.Logf("%s: %d held, %d refused", url, held.Load(), refused.Load())
	if n := overlaps.Load(); n > 0 {
		t.Errorf("%d holds overlapped", n)
	}
	return refused.Load()
}

// NeedPgpool fails the test if the primary is detached.
func TestPgpool_Termination_KeepsThePrimary_Long(t *testing.T) {
	servers := startReplicated(t)
	for setting, failsOver := range map[string]bool{
		"# the defaults":                         true,
		"backend_flag1 = 'DISALLOW_TO_FAILOVER'": true,
		"backend_flag0 = 'DISALLOW_TO_FAILOVER'": false,
		"failover_on_backend_shutdown = off":     false,
		"backend_clustering_mode = 'raw'":        false,
	} {
		t.Run(setting, func(t *testing.T) {
			const remedy = "failover_on_backend_shutdown = off"
			url, ctx := servers.pgpool(t, setting, readsOnStandby), expect.Context(t)
			l, st := withStore(t, url)
			if found := findingsOf(t, st); strings.Contains(found, remedy) != failsOver {
				t.Errorf("doctor finds %s", found)
			}
			err := breakHolder(t, url, url)
			if refused := errors.Is(err, lock.ErrUnsupported) && strings.Contains(err.Error(), remedy); refused != failsOver {
				t.Errorf("Break: %v", err)
			} else if !refused {
				must(t, err)
			}
			for _, askOn := range []string{"a new connection", "a session"} {
				if got := terminates(t, st, url); got == failsOver {
					t.Errorf("on %s, a broken session was terminated: %v", askOn, got)
				}
				_, err := l.Acquire(ctx, askOn)
				must(t, err)
			}
		})
	}
}

// SHOW pool_nodes would wait for the standby.
func TestDetectPgpool_SilentStandby_DoesNotWait(t *testing.T) {
	t.Parallel()
	servers := startReplicated(t)
	url := servers.pgpool(t, "backend_flag0 = 'DISALLOW_TO_FAILOVER'", "backend_flag1 = 'DISALLOW_TO_FAILOVER'", "backend_weight1 = 0",
		"health_check_period = 3600", "health_check_user = 'postgres'", "sr_check_period = 3600", "connect_timeout = 0") // with these checks on, it asks each server
	conn, err := pgx.Connect(expect.Context(t), url) // now: Pgpool opens no session while an attached standby is silent
	must(t, err)
	defer conn.Close(t.Context())
	must(t, servers[1].Pause())
	defer func() { must(t, servers[1].Resume()) }()
	got, err := pgserver.DetectPgpool(expect.Context(t), pgserver.Plain(conn.PgConn()))
	if err != nil || got != (pgserver.Pgpool{Found: true}) {
		t.Errorf("got %+v, %v, want a Pgpool that keeps its primary", got, err)
	}
}

// Pgpool also fails over if it cannot write to a backend, unless it has expected that one's end.
func TestPgpool_BreakOfBusySession_KeepsThePrimary_Long(t *testing.T) {
	url, ctx := startReplicated(t).pgpool(t, "failover_on_backend_shutdown = off"), expect.Context(t)
	holder, other := lockerOn(t, url, Options{}), storeOn(t, url, Options{})
	expect.Take(t, other, "taken")
	for broken := 0; broken < 20; {
		h, err := holder.Acquire(ctx, "n")
		must(t, err)
		go func() {
			for h.Context().Err() == nil {
				_, _ = holder.TryAcquire(ctx, "taken")
			}
		}()
		entries, err := other.Inspect(ctx, "n")
		must(t, err)
		if err := other.Revoke(ctx, entries[0]); !errors.Is(err, lock.ErrUnsupported) { // a try takes a second lock
			must(t, err)
			broken++
		}
		_ = h.Release(ctx) // it may be lost
	}
}

func TestPgpool_SessionChecks_FollowTheLocks_Long(t *testing.T) {
	servers, ctx := startReplicated(t), expect.Context(t)
	for _, setting := range []string{"", "write_function_list = 'nextval,pg_advisory_lock'"} {
		s := expect.Take(t, storeOn(t, servers.pgpool(t, readsOnStandby, setting), Options{}), "n"+setting).Data.(*claimState).s
		_, err := s.Rows(ctx, opStatements[opLeaveShared].one, "1")
		must(t, err)
		_, err = s.Rows(ctx, pgsession.SetTimeout, idleTimeoutSetting, s.TTL)
		must(t, err)
	}
}

func TestDetectPgpool_OrdinaryUse_LogsNoError(t *testing.T) {
	t.Parallel()
	s := own(t)
	pooler := testserver.NeedPgBouncer(t, s, "session").URL()
	st := storeOn(t, s.URL(), Options{})
	findingsOf(t, st)
	must(t, breakHolder(t, s.URL(), s.URL()))
	expect.Free(t, expect.Take(t, storeOn(t, pooler, Options{}), "pooled"))
	log, err := os.ReadFile(filepath.Join(s.Dir(), "..", "postgres.log"))
	must(t, err)
	if strings.Contains(string(log), "ERROR") {
		t.Errorf("the server has logged:\n%s", log)
	}
	must(t, breakHolder(t, pooler, pooler))
}

// fakePgpool is a Querier behind a Pgpool-II, on whose primary a broken session still exists.
type fakePgpool struct {
	primaryFlag, standbyFlag string
	terminated               bool
}

func (*fakePgpool) LocalAddr() net.Addr { return nil }

func (p *fakePgpool) Query(_ context.Context, sql string) (rows [][]string, _ error) {
	switch {
	case strings.Contains(sql, "pg_terminate_backend"):
		p.terminated = true
	case strings.Contains(sql, "pg_locks"):
		rows = [][]string{{"1", "42"}}
	case strings.HasPrefix(sql, "PGPOOL SHOW"):
		rows = [][]string{{"backend_flag0", p.standbyFlag}, {"backend_flag1", p.primaryFlag}}
	case sql == "SHOW pool_nodes":
		rows = [][]string{{"0", "a", "5432", "up", "standby"}, {"1", "b", "5432", "up", "primary"}}
	}
	return rows, nil
}

func TestTerminate_PgpoolWouldFailOver_SparesTheBackend(t *testing.T) {
	const detached, kept = "ALLOW_TO_FAILOVER", "DISALLOW_TO_FAILOVER"
	for _, primary := range []string{detached, kept} {
		for _, standby := range []string{detached, kept} {
			proxy := &fakePgpool{primaryFlag: primary, standbyFlag: standby}
			_, err := (&termination{dead: &session{Session: new(pgsession.Session)}}).tryOn(t.Context(), proxy)
			must(t, err)
			if want := primary == kept; proxy.terminated != want {
				t.Errorf("got %+v, want terminated: %v", *proxy, want)
			}
		}
	}
}
