package sqltest

import (
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/sqltable"
)

func TestPostgres(t *testing.T) { t.Parallel(); testDatabase(t, startPostgres(t)) }
func TestMariaDB(t *testing.T) {
	t.Parallel()
	testDatabase(t, startMySQL(t, testserver.MariaDBOptions{}))
}

func TestSQLite(t *testing.T) {
	t.Parallel()
	testDatabase(t, startSQLite(t, "sqlite", "_pragma=busy_timeout(20000)"))
}

func TestMySQL_Extra(t *testing.T) {
	testDatabase(t, startMySQL(t, testserver.MariaDBOptions{MySQL: true}))
}

// testDatabase starts each test without a table.
func testDatabase(t *testing.T, d *database) {
	tests := map[string]func(*testing.T){
		"concurrent create": d.concurrentCreate, "schema": d.schema, "doctor": d.doctor, "full pool": d.fullPool,
		"old dump": d.oldDump, "sweep": d.sweep, "long MinHold": d.longMinHold, "list": d.list, "dropped table": d.droppedTable,
		"batch of renewals": d.batchOfRenewals, "sweep after jobs": d.sweepAfterJobs, "longest record key": d.longestRecordKey,
		"malformed record": d.malformedRecord, "tickets of one table": d.ticketsOfOneTable,
		"batch of releases": d.batchOfReleases, "overlapping batches": d.overlappingBatches,
	}
	if d.server != nil {
		tests["rights"], tests["reserve after restart"] = d.rights, d.reserveAfterRestart
		tests["locked row"] = d.lockedRow
	}
	if d.dialect == sqltable.MySQL {
		tests["read-only for root"], tests["unknown errors"] = d.readOnlyForRoot, d.unknownErrors
	}
	for name, test := range tests {
		d.exec(t, "DROP TABLE IF EXISTS interlock_lease")
		t.Run(name, test)
	}
}

func (d *database) concurrentCreate(t *testing.T) {
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			l, err := lock.Open(bounded(t), d.url)
			if err != nil {
				t.Error(err)
				return
			}
			defer l.Close()
			if g := l.Guarantees(); g.Fencing != lock.FencingDurable || g.Survives != lock.FaultRestart {
				t.Errorf("a stock database promises %+v", g)
			}
		})
	}
	wg.Wait()
}

func (d *database) schema(t *testing.T) {
	ddl, err := d.dialect.Schema(sqltable.Options{Table: "Order"}) // a reserved word
	must(t, err)
	d.exec(t, ddl)
	token(t, open(t, d.with("table=Order")), "name")
	_, create, _ := strings.Cut(ddl, "CREATE TABLE IF NOT EXISTS ")
	table := strings.Fields(create)[0]
	if n := d.count(t, "SELECT count(*) FROM "+table); n != 1 {
		t.Errorf("%s has %d rows, want 1", table, n)
	}
	_, err = lock.Open(bounded(t), d.with("table=x;drop"))
	wantError(t, err, lock.ErrInvalid, "app.locks")
}

func findings(t *testing.T, url string) string {
	t.Helper()
	s, err := lock.OpenBackend(contract.WithReadOnly(bounded(t)), url)
	must(t, err)
	defer s.Close()
	if own, ok := s.(storeWithDB); ok {
		s = own.fullStore
	}
	all, err := s.(checkup.Patient).Checkup(bounded(t))
	must(t, err)
	return fmt.Sprint(all)
}

func (d *database) doctor(t *testing.T) {
	for range 2 { // the first did not create it
		if got := findings(t, d.url); !strings.Contains(got, "CREATE TABLE") {
			t.Errorf("without a table: %s", got)
		}
	}
	l, err := lock.Open(contract.WithReadOnly(bounded(t)), d.url)
	must(t, err)
	defer l.Close()
	if entries, err := lock.Inspect(bounded(t), l, "name"); err != nil || len(entries) > 0 {
		t.Errorf("Inspect without a table: %v, %v", entries, err)
	}
	open(t, d.url)
	if got := findings(t, d.url); strings.Contains(got, "CREATE TABLE") || strings.Contains(got, "may not") {
		t.Errorf("with a table: %s", got)
	}
}

// rights follows the remedy in each error.
func (d *database) rights(t *testing.T) {
	d.exec(t, "CREATE USER app")
	if d.dialect == sqltable.MySQL { // the user must be able to select the database
		d.exec(t, "CREATE TABLE orders (id INT)", "GRANT SELECT ON orders TO app")
	}
	for _, revoke := range []string{"", "SELECT", "INSERT", "UPDATE", "DELETE"} {
		if revoke != "" {
			d.exec(t, "REVOKE "+revoke+" ON interlock_lease FROM app")
		}
		_, err := lock.Open(bounded(t), d.as("app"))
		wantError(t, err, lock.ErrRefused, "run: ")
		if got := findings(t, d.as("app")); !strings.Contains(got, "GRANT") {
			t.Errorf("doctor without %s: %s", revoke, got)
		}
		_, remedy, _ := strings.Cut(err.Error(), "run: ")
		d.exec(t, strings.Split(strings.TrimSuffix(remedy, ";"), "; ")...)
		token(t, open(t, d.as("app")), "name")
	}
}

func (d *database) droppedTable(t *testing.T) {
	l := open(t, d.url)
	d.exec(t, "DROP TABLE interlock_lease")
	_, err := l.TryAcquire(bounded(t), "name")
	wantError(t, err, lock.ErrUnavailable, "CREATE TABLE")
	open(t, d.url)
	token(t, l, "name")
}

// exhaust takes all free connections of db until the test ends.
func exhaust(t *testing.T, db *sql.DB) {
	for range db.Stats().MaxOpenConnections + 2 { // some stay in the pool's queue
		go func() {
			if conn, err := db.Conn(t.Context()); err == nil {
				<-t.Context().Done()
				conn.Close()
			}
		}()
	}
	expect.Within(t, time.Minute, "a full pool", func() bool { s := db.Stats(); return s.InUse == s.MaxOpenConnections && s.WaitCount >= 3 })
}

func (d *database) onOwnPool(t *testing.T) (lock.Locker, *sql.DB) {
	db := openDB(t, d.driver, d.source)
	db.SetMaxOpenConns(3)
	l, err := sqltable.New(bounded(t), db, d.dialect, sqltable.Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l, db
}

func (d *database) fullPool(t *testing.T) {
	l, db := d.onOwnPool(t)
	exhaust(t, db)
	h, err := l.Acquire(bounded(t), "name")
	must(t, err)
	waiter := expect.InBackground(t, l, "name")
	for range 20 {
		must(t, h.Confirm(bounded(t)))
	}
	must(t, h.Release(bounded(t)))
	must(t, expect.Next(t, "the waiter", waiter).Release(bounded(t)))
}

func (d *database) reserveAfterRestart(t *testing.T) {
	l, db := d.onOwnPool(t)
	h, err := l.Acquire(bounded(t), "name", lock.TTL(time.Hour))
	must(t, err)
	must(t, d.server.Restart())
	expect.Within(t, time.Minute, "a renewal", func() bool { return h.Confirm(bounded(t)) == nil })
	exhaust(t, db)
	must(t, h.Confirm(bounded(t)))
}

func (d *database) oldDump(t *testing.T) {
	l := open(t, d.url)
	token(t, l, "name")
	d.exec(t, "CREATE TABLE dump AS SELECT name, version, keep_until, record FROM interlock_lease")
	var last lock.Token
	for range 5 {
		last = token(t, l, "name")
	}
	for _, restore := range []string{"INSERT INTO interlock_lease SELECT name, version, keep_until, record FROM dump", "DROP TABLE dump"} {
		d.exec(t, "DELETE FROM interlock_lease", restore)
		next := token(t, l, "name")
		if next <= last {
			t.Errorf("token %d after %d and %s", next, last, restore)
		}
		last = next
	}
}

// fill takes n locks, in batches.
func fill(t *testing.T, l lock.Locker, prefix string, n int) {
	var wg sync.WaitGroup
	for g := range 50 {
		wg.Go(func() {
			for i := g; i < n; i += 50 {
				if _, err := l.Acquire(bounded(t), fmt.Sprint(prefix, i), lock.TTL(time.Hour)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// batchOfRenewals has a row that was deleted, one that another Locker has now, and one with a waiter.
func (d *database) batchOfRenewals(t *testing.T) {
	s, err := lock.OpenBackend(bounded(t), d.url)
	must(t, err)
	defer s.Close()
	claims := make([]*driver.Claim, 64)
	for i := range claims {
		claims[i] = &driver.Claim{Name: fmt.Sprint("name", i), ID: fmt.Sprint("id", i), TTL: time.Hour, Op: driver.Take, Sent: driver.Now()}
	}
	s.Do(bounded(t), claims)
	renew := func(claims []*driver.Claim, ttl time.Duration) {
		for _, c := range claims {
			c.Op, c.TTL, c.Sent, c.Answer = driver.Renew, ttl, driver.Now(), driver.Answer{}
		}
		s.Do(bounded(t), claims)
	}
	renew(claims, 2*time.Hour)
	d.wantOneCommit(t, "1 = 1")

	d.exec(t, "DELETE"+rowOf("name0"), "DELETE"+rowOf("name1"))
	other := open(t, d.url)
	h, err := other.Acquire(bounded(t), "name1")
	must(t, err)
	s.Do(bounded(t), []*driver.Claim{{Name: "name2", ID: "waiter", TTL: time.Hour, Op: driver.Take, Queue: true, Sent: driver.Now()}})
	renew(claims, 3*time.Hour)
	for _, c := range claims[:2] {
		if c.State != driver.Gone {
			t.Errorf("%s was deleted, and its renewal says %+v", c.Name, c.Answer)
		}
	}
	must(t, h.Confirm(bounded(t)))
	for _, c := range claims[2:] {
		entries, err := lock.Inspect(bounded(t), other, c.Name)
		must(t, err)
		if c.State != driver.Granted || len(entries) == 0 || entries[0].Token != c.Token || entries[0].Left < 150*time.Minute {
			t.Errorf("%s: the renewal says %+v, and the row has %+v", c.Name, c.Answer, entries)
		}
	}
}

func (d *database) sweep(t *testing.T) {
	l := open(t, d.url)
	last := token(t, l, "old")
	_, err := l.Acquire(bounded(t), "held", lock.TTL(24*time.Hour))
	must(t, err)
	rows := make([]string, 1200)
	for i := range rows {
		rows[i] = fmt.Sprintf("('other/%d', 1, 1, '')", i)
	}
	d.exec(t, "UPDATE interlock_lease SET keep_until = keep_until - 7200", // as if two hours had passed
		"INSERT INTO interlock_lease VALUES "+strings.Join(rows, ", "))
	token(t, open(t, d.url), "new")
	expect.Within(t, time.Minute, "only held and new to be left", func() bool { return d.count(t, "SELECT count(*) FROM interlock_lease") == 2 })
	if _, err := l.TryAcquire(bounded(t), "held"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("the held lock after a sweep: %v", err)
	}
	if next := token(t, l, "old"); next <= last {
		t.Errorf("token %d after %d and a sweep", next, last)
	}
}

func (d *database) longMinHold(t *testing.T) {
	l := open(t, d.url)
	h, err := l.Acquire(bounded(t), "daily", lock.MinHold(23*time.Hour))
	must(t, err)
	must(t, h.Release(bounded(t)))
	must(t, l.Close())
	if d.server != nil {
		must(t, d.server.Kill())
		must(t, d.server.Restart())
	}
	_, err = open(t, d.url).TryAcquire(bounded(t), "daily")
	if held, ok := errors.AsType[*lock.HeldError](err); !ok || held.Left < 22*time.Hour || held.Left > 23*time.Hour {
		t.Errorf("got %v, want ErrHeld for 23 h", err)
	}
}

func (d *database) list(t *testing.T) {
	l := open(t, d.with("prefix=shop"))
	fill(t, l, "100%_/", 510) // more than a page
	fill(t, l, "100%a/", 2)
	fill(t, open(t, d.with("prefix=shop/100%25_")), "", 2)
	seen := map[string]bool{}
	for e, err := range lock.List(bounded(t), l, "100%_") {
		must(t, err)
		if seen[e.Name] || !strings.HasPrefix(e.Name, "100%_/") {
			t.Errorf("List yields %q", e.Name)
		}
		seen[e.Name] = true
	}
	if len(seen) != 510 {
		t.Errorf("List yields %d of 510 locks", len(seen))
	}
}
