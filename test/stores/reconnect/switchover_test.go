//go:build linux

package reconnect

import (
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// In the middle of a switchover no server takes a new session, but the old one can free its locks.
func TestRelease_LostInSwitchover_IsConfirmed(t *testing.T) {
	for _, name := range []string{"postgres", "postgres-pgbouncer", "mysql"} { // the others keep their locks
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(name).Deploy(t, catalog.Options{})
			url := d.URL
			if d.Page == "postgres" {
				url = catalog.WithQuery(url, "target_session_attrs=read-write")
			}
			l := open(t, d.Setup, url)
			h, err := l.Acquire(bounded(t), "n")
			must(t, err)
			setReadOnly(t, d, "on")
			expect.Within(t, timeout, "the loss", func() bool { return h.Err() != nil })

			began := time.Now()
			if err := h.Release(bounded(t)); !errors.Is(err, lock.ErrLost) {
				t.Errorf("got %v, want ErrLost", err)
			}
			err = l.Close()
			t.Logf("Release and Close took %v", time.Since(began))
			must(t, err)

			setReadOnly(t, d, "off")
			_, err = open(t, d.Setup, d.URL).TryAcquire(bounded(t), "n")
			must(t, err)
		})
	}
}

func setReadOnly(t *testing.T, d *catalog.Deployment, value string) {
	switch admin := d.Admin.(type) {
	case *catalog.Postgres:
		admin.Exec(t, admin.Primary, "ALTER SYSTEM SET default_transaction_read_only = "+value, "SELECT pg_reload_conf()")
	case *catalog.MySQL:
		admin.Exec(t, admin.Primary, "SET GLOBAL read_only = "+value)
	}
}
