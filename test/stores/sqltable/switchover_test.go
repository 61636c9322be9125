package sqltest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The old primary becomes read-only and stays up. Its standby catches up and is promoted.
func TestSwitchoverKeepsLocksAndWaiters(t *testing.T) {
	t.Parallel()
	old := startPostgres(t)
	primary := old.server.(*testserver.Postgres)
	standby := testserver.NeedPostgres(t, testserver.PostgresOptions{StandbyOf: primary})
	promoted := (&database{driver: "pgx", source: standby.URL()}).connect(t)
	url := "postgres+table://postgres@" + primary.Addr() + "," + standby.Addr() + "/postgres?sslmode=disable&target_session_attrs=read-write"

	held, err := open(t, url).Acquire(bounded(t), "name", lock.WithToken(), lock.TTL(time.Hour))
	must(t, err)
	waiter := expect.InBackground(t, open(t, url), "name", lock.WithToken())
	renewed, err := open(t, url).Acquire(bounded(t), "renewed")
	must(t, err)
	running := open(t, url)
	expect.Within(t, time.Minute, "the waiter in the row", func() bool {
		entries, err := old.residue(bounded(t), "name")
		must(t, err)
		return len(entries) == 2
	})

	old.exec(t, "ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()")
	expect.Within(t, time.Minute, "a read-only primary", func() bool {
		return old.count(t, "SELECT current_setting('transaction_read_only')::bool::int") == 1
	})
	written := old.count(t, "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint")
	expect.Within(t, time.Minute, "the standby to catch up", func() bool {
		return promoted.count(t, fmt.Sprintf("SELECT (pg_last_wal_replay_lsn() - '0/0' >= %d)::int", written)) == 1
	})
	promoted.exec(t, "SELECT pg_promote()")

	started := open(t, url)
	if _, err := started.TryAcquire(bounded(t), "name"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("the held lock on the new primary: %v", err)
	}
	_, err = running.Acquire(bounded(t), "other")
	must(t, err)
	if _, err := started.TryAcquire(bounded(t), "other"); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("a lock of a Locker that began on the old primary: %v", err)
	}
	expect.Within(t, time.Minute, "a renewal on the new primary", func() bool { return renewed.Confirm(bounded(t)) == nil })
	must(t, held.Release(bounded(t)))
	before, _ := held.Token()
	if after, _ := expect.Next(t, "the waiter", waiter).Token(); after <= before {
		t.Errorf("token %d after %d and a switchover", after, before)
	}
}
