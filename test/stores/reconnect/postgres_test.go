//go:build linux

package reconnect

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/ports"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/sqltable"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// tlsOnly is a primary and a standby that accept the user only with TLS.
type tlsOnly struct {
	*catalog.Postgres
	standby *testserver.Postgres
}

func deployTLSOnly(t *testing.T) tlsOnly {
	d := catalog.Named("postgres-table").Deploy(t, catalog.Options{Tuned: true, TLS: true})
	p := tlsOnly{Postgres: d.Admin.(*catalog.Postgres)}
	p.allow(t, "hostssl all app 127.0.0.0/8 scram-sha-256")
	p.standby = p.AddStandby(t, p.Primary)
	return p
}

// allow replaces the user's line in the primary's pg_hba.conf, and restarts it.
func (p tlsOnly) allow(t *testing.T, line string) {
	const admin = "host all,replication postgres 127.0.0.0/8 trust\n"
	must(t, os.WriteFile(filepath.Join(p.Primary.Dir(), "pg_hba.conf"), []byte(admin+line+"\n"), 0o600))
	must(t, p.Primary.Restart())
}

func postgresURL(setup, hosts string) string {
	scheme := "postgres+table"
	if setup == "postgres" {
		scheme = setup
	}
	return scheme + "://app:" + catalog.Password + "@" + hosts + "/app"
}

func TestRun_PrimaryThatRequiresTLSStops_Long(t *testing.T) {
	t.Parallel()
	p := deployTLSOnly(t)
	var holders []*lock.Handle
	lockers, standbys := map[string]lock.Locker{}, map[string]candidate{}
	for _, setup := range []string{"postgres", "postgres-table"} {
		url := postgresURL(setup, p.Primary.Addr()+","+p.standby.Addr()) + "?target_session_attrs=read-write"
		h, err := open(t, catalog.Named(setup), url).Acquire(bounded(t), "election")
		must(t, err)
		holders = append(holders, h)
		for i := range 4 {
			what := fmt.Sprint(setup, " ", i)
			lockers[what] = open(t, catalog.Named(setup), url)
			standbys[what] = campaign(t, lockers[what], "election")
		}
	}
	must(t, p.Primary.Stop())
	wantOutages(t, "the primary has stopped", lockers)
	must(t, p.standby.Promote(bounded(t)))
	for _, h := range holders {
		_ = h.Release(t.Context()) // the advisory lock is lost
	}
	for what, standby := range standbys {
		standby.want(t, what, errLed)
	}
}

func wantOutages(t *testing.T, fault string, lockers map[string]lock.Locker) {
	var wg sync.WaitGroup
	for what, l := range lockers {
		wg.Go(func() { wantOutage(t, fault+", "+what, l) })
	}
	wg.Wait()
}

func TestPostgresLogin_RefusedOnlyIfItLasts_Long(t *testing.T) {
	t.Parallel()
	p := deployTLSOnly(t)
	proxy := listen(t, withHost(p.Primary.Addr(), "127.0.0.2"), p.Primary.Addr())
	primary := withHost(proxy.Addr(), newName("127.0.0.2"))
	lockers := map[string]lock.Locker{}
	for _, setup := range []string{"postgres", "postgres-table", "postgres-table-pgx", "postgres-table-pq"} {
		for _, mode := range []string{"allow", "prefer", "require", "verify-ca", "verify-full"} {
			url := postgresURL(setup, primary) + "?sslmode=" + mode
			if strings.HasPrefix(mode, "verify") {
				url += "&sslrootcert=" + p.Primary.Certs().CA
			}
			lockers[setup+" "+mode] = open(t, catalog.Named(setup), url)
		}
		both := postgresURL(setup, p.standby.Addr()+","+primary) + "?sslmode=prefer&target_session_attrs=read-write"
		lockers[setup+" two hosts"] = open(t, catalog.Named(setup), both)
	}

	proxy.Close()
	resets := resetHandshakes(t, proxy.Addr(), p.Primary.Addr())
	wantOutages(t, "handshakes are reset", lockers)
	must(t, ports.CloseListener(resets))
	p.Exec(t, p.Primary, "ALTER ROLE app CONNECTION LIMIT 0")
	listen(t, proxy.Addr(), p.Primary.Addr())
	wantOutages(t, "too many connections", lockers)
	p.Exec(t, p.Primary, "ALTER ROLE app CONNECTION LIMIT -1")

	p.allow(t, "")
	for what, l := range lockers {
		campaign(t, l, what).want(t, "no line in pg_hba.conf, "+what, lock.ErrRefused)
	}
	p.Exec(t, p.Primary, "ALTER ROLE app PASSWORD 'other'")
	p.allow(t, "hostssl all app 127.0.0.0/8 scram-sha-256")
	for what, l := range lockers {
		campaign(t, l, what).want(t, "wrong password, "+what, lock.ErrRefused)
	}
}

// resetHandshakes listens on addr, breaks off TLS handshakes, and passes plain text to the server.
func resetHandshakes(t *testing.T, addr, server string) net.Listener {
	const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	listener, err := net.Listen("tcp", addr)
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	serve := func(client net.Conn) {
		defer client.Close()
		head := make([]byte, len(sslRequest))
		io.ReadFull(client, head)
		if string(head) == sslRequest {
			client.Write([]byte("S"))
			client.Read(head) // closing with the rest unread sends a reset
		} else if to, err := net.Dial("tcp", server); err == nil {
			defer to.Close()
			to.Write(head)
			go io.Copy(to, client)
			io.Copy(client, to)
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
	return listener
}

func TestTable_PartialDNSAnswersCauseNoLogins_Long(t *testing.T) {
	t.Parallel()
	name := newName("127.0.0.2", "127.0.0.3")
	dns.Rotate(name)
	d := catalog.Named("postgres-table").Deploy(t, catalog.Options{Tuned: true, Route: func(addr string) string {
		listen(t, withHost(addr, "127.0.0.2"), addr)
		listen(t, withHost(addr, "127.0.0.3"), addr)
		return withHost(addr, name)
	}})
	config, err := pgxpool.ParseConfig(strings.Replace(d.URL, "+table", "", 1))
	must(t, err)
	var logins atomic.Int64
	config.AfterConnect = func(context.Context, *pgx.Conn) error { logins.Add(1); return nil }
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	defer pool.Close()
	l, err := postgres.NewTable(bounded(t), pool, sqltable.Options{})
	must(t, err)
	defer l.Close()
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			for range 100 {
				if err := lock.Do(bounded(t), l, fmt.Sprint(i), func(context.Context, *lock.Handle) error { return nil }); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	t.Logf("%d logins", logins.Load())
	if logins.Load() > 8 {
		t.Error("want at most two logins for each of the four connections")
	}
}
