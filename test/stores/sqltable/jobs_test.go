package sqltest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

var period = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

func succeed(t *testing.T, l lock.Locker, name string) {
	t.Helper()
	must(t, once.Do(bounded(t), l, name, period, func(context.Context, once.Run) error { return nil }))
}

func wantRecord(t *testing.T, l lock.Locker, name string, want time.Time) {
	t.Helper()
	if last, err := once.Last(bounded(t), l, name); err != nil || !last.Equal(want) {
		t.Errorf("the record of %.20q is %v (%v), want %v", name, last, err, want)
	}
}

func detach(t *testing.T, l lock.Locker, name string, d time.Duration) string {
	t.Helper()
	h, err := l.Acquire(bounded(t), name, lock.Detachable())
	must(t, err)
	ticket, err := h.Detach(bounded(t), d)
	must(t, err)
	return ticket
}

func (d *database) sweepAfterJobs(t *testing.T) {
	l := open(t, d.url)
	succeed(t, l, "kept")
	succeed(t, l, "removed")
	must(t, once.Remove(bounded(t), l, "removed"))
	ticket := detach(t, l, "deploy", 30*24*time.Hour)
	d.exec(t, "UPDATE interlock_lease SET keep_until = keep_until - 29 * 86400") // as if 29 days had passed
	token(t, open(t, d.url), "new")
	expect.Within(t, time.Minute, "only the record, deploy and new to be left", func() bool { return d.count(t, "SELECT count(*) FROM interlock_lease") == 3 })
	wantRecord(t, l, "kept", period)
	_, err := lock.Resume(bounded(t), l, ticket)
	must(t, err)
}

func (d *database) longestRecordKey(t *testing.T) {
	l, name := open(t, d.with("prefix="+strings.Repeat("%25", lease.MaxPrefixLen))), strings.Repeat("\xff", 511)
	succeed(t, l, name+"\xff")
	wantRecord(t, l, name+"\xff", period)
	wantRecord(t, l, name+"\xfe", time.Time{})
}

func (d *database) malformedRecord(t *testing.T) {
	l := open(t, d.url)
	d.exec(t, "INSERT INTO interlock_lease VALUES ('"+lease.SuccessKey("", "job")+"', 1, 253402300799, 'yesterday')")
	_, err := once.Last(bounded(t), l, "job")
	wantError(t, err, lock.ErrRefused, "interlock forget")
	for e, err := range lock.List(bounded(t), l, "") {
		t.Errorf("List yields %+v, %v", e, err)
	}
	must(t, once.Remove(bounded(t), l, "job"))
	wantRecord(t, l, "job", time.Time{})
}

func (d *database) ticketsOfOneTable(t *testing.T) {
	ticket := detach(t, open(t, d.with("table=interlock_lease&prefix=interlock")), "deploy", time.Hour)
	for _, other := range []string{"table=other", "prefix=other"} {
		if _, err := lock.Resume(bounded(t), open(t, d.with(other)), ticket); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("Resume with %s: %v", other, err)
		}
	}
	d.exec(t, "DROP TABLE other")
	h, err := lock.Resume(bounded(t), onDB(t, openDB(t, d.driver, d.source), d.dialect), ticket)
	must(t, err)
	must(t, h.Release(bounded(t)))
}
