//go:build unix

package acceptance

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/testserver"
)

// setUpTable runs, as the administrator, what Open prints for a user without rights.
func setUpTable(t testing.TB, url, driver, admin string) {
	_, err := lock.Open(bounded(t), url)
	if !errors.Is(err, lock.ErrRefused) {
		t.Fatalf("Open without a table: %v", err)
	}
	_, remedy, _ := strings.Cut(err.Error(), "run: ")
	rights := printed(t, storePage("sqltable"), "Rights needed \\| `(.*)` on the table")[0][1]
	if !strings.Contains(remedy, "GRANT "+rights+" ON") {
		t.Fatalf("the page asks for %s, and Open for: %s", rights, remedy)
	}
	execSQL(t, driver, admin, strings.Split(strings.TrimSuffix(remedy, ";"), "; ")...).Close()
}

func deployPostgresTable(t testing.TB, s setup) *deployment {
	d := deployPostgres(t, s)
	d.url = strings.Replace(d.url, "://", "+table://", 1)
	d.fencedURL, d.restartEndsLocks = d.url, false
	setUpTable(t, d.url, "pgx", "postgres://postgres@"+d.servers[0].(*testserver.Postgres).Addr()+"/app")
	return d
}

func deployMySQLTable(t testing.TB, s setup) *deployment {
	m := testserver.NeedMariaDBWith(t, testserver.MariaDBOptions{Stock: true, TLS: s.tls})
	execSQL(t, "mysql", m.DSN(), "CREATE USER app IDENTIFIED BY '"+password+"'", "CREATE TABLE orders (id INT)", "GRANT SELECT ON orders TO app").Close()
	setUpTable(t, setup{}.url("mysql+table", m.Addrs()...)+"/test", "mysql", m.DSN())
	url := strings.Replace(s.url("mysql", m.Addrs()...), "://", "+table://", 1) + "/test"
	return &deployment{url: url, fencedURL: url, certs: m.Certs(), servers: []server{m}}
}

func deployKubernetes(t testing.TB, _ setup) *deployment {
	k := testserver.NeedKubernetes(t)
	url := k.Deploy(t, storePage("kubernetes"))
	return &deployment{url: url, fencedURL: url, servers: []server{k}}
}

// withQuery adds parameters to a URL.
func withQuery(url, query string) string {
	if strings.Contains(url, "?") {
		return url + "&" + query
	}
	return url + "?" + query
}
