package postgres

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestBreak_LoginsActAsOneRole(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, `CREATE ROLE app; CREATE ROLE "v-One" LOGIN IN ROLE app; CREATE ROLE two LOGIN NOINHERIT IN ROLE app;
		ALTER ROLE "v-One" SET role = app; ALTER ROLE two SET role = app`)
	one, two := strings.Replace(s.URL(), "postgres@", "v-One@", 1), strings.Replace(s.URL(), "postgres@", "two@", 1)
	must(t, breakHolder(t, one, one))
	if !terminates(t, storeOn(t, one, Options{}), one) {
		t.Error("the login's own broken session was not terminated")
	}
	if err := breakHolder(t, one, two); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "GRANT pg_signal_backend") {
		t.Errorf("another login got %v, want the right that it lacks", err)
	}
	execAll(t, admin, "GRANT pg_signal_backend TO app")
	must(t, breakHolder(t, one, two))
}

func TestRevoke_MalformedID_TerminatesNothing(t *testing.T) {
	t.Parallel()
	st, ctx := storeOn(t, databaseFor(t).URL(), Options{}), expect.Context(t)
	c := expect.Take(t, st, "n")
	for _, id := range []string{"", "1)", c.Data.(*claimState).s.Server.PID + " '||extract(epoch\tFROM\tbackend_start)||'"} {
		if err := st.Revoke(ctx, driver.Entry{Name: "n", ID: id}); !errors.Is(err, driver.ErrTaken) {
			t.Errorf("%q: got %v, want ErrTaken", id, err)
		}
	}
	expect.Free(t, c)
}

// breakHolder takes a lock at one URL, and breaks it at another.
func breakHolder(t *testing.T, holderURL, url string) error {
	t.Helper()
	holder, other, ctx := lockerOn(t, holderURL, Options{}), lockerOn(t, url, Options{}), expect.Context(t)
	defer holder.Close()
	h, err := holder.Acquire(ctx, "broken")
	must(t, err)
	entries, err := lock.Inspect(ctx, other, "broken")
	must(t, err)
	if err := lock.Break(ctx, other, entries[0]); err != nil {
		must(t, h.Release(ctx))
		return err
	}
	within(t, time.Minute, "the loss of the lock", func() bool { return h.Context().Err() != nil })
	return nil
}

// terminates reports whether st ends a session whose connection has closed only on its own side.
// Another store's session at url stands for that.
func terminates(t *testing.T, st *store, url string) bool {
	t.Helper()
	s, err := storeOn(t, url, Options{}).connect(expect.Context(t), lock.DefaultTTL)
	must(t, err)
	defer s.Close()
	end := &termination{dead: &session{Session: s.Session, st: st}, keys: array()}
	for range 30 {
		freed, err := end.try()
		if must(t, err); freed {
			return true
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}
