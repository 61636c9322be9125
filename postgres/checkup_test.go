package postgres

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCheckupReportsWhatItMayNotRead(t *testing.T) {
	t.Parallel()
	s := own(t, "fsync=off")
	execAll(t, poolOf(t, s.URL()), "CREATE ROLE app LOGIN", "REVOKE SELECT ON pg_stat_activity, pg_db_role_setting FROM PUBLIC")
	found, err := storeOn(t, strings.Replace(s.URL(), "postgres@", "app@", 1)+"&target_session_attrs=read-write", Options{}).Checkup(t.Context())
	must(t, err)
	for _, want := range []string{"could not read the number of connections", "fsync is off", "on a managed service"} {
		if !strings.Contains(fmt.Sprint(found), want) {
			t.Errorf("no %q in %v", want, found)
		}
	}
}

func TestCheckupFindsTwoPrimaries(t *testing.T) {
	t.Parallel()
	one, two := databaseFor(t), own(t)
	for second, want := range map[string]bool{one.Addr(): false, two.Addr(): true} {
		found, err := storeOn(t, "postgres://postgres@"+one.Addr()+","+second+"/postgres?sslmode=prefer", Options{}).Checkup(t.Context())
		must(t, err)
		if text := fmt.Sprint(found); strings.Contains(text, "separate primaries") != want || strings.Contains(text, "could not") {
			t.Errorf("two primaries: %v; findings: %v", want, found)
		}
	}
}

func TestBreakEndsMinHold(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	operator := openURL(t, s.URL())
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n", lock.MinHold(time.Minute), lock.TTL(6*time.Second))
	must(t, err)
	must(t, h.Release(t.Context()))
	entries, err := lock.Inspect(t.Context(), operator, "n")
	if err != nil || len(entries) != 1 {
		t.Fatalf("a lock that MinHold keeps: %v, %v", entries, err)
	}
	must(t, lock.Break(t.Context(), operator, entries[0]))
	next(t, "the lock", acquireInBackground(t, operator, "n"))
}
