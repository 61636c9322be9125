package lease

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
)

const (
	// retention is how long an unused record stays. A clock that steps back by less does
	// not set tokens back.
	retention = time.Hour
	// retentionStep rounds KeepUntil up, so that most writes leave an index on it alone.
	retentionStep = 10 * time.Minute
)

// view is a record at one version. It is not changed once it is shared.
type view struct {
	Record
	version string
	floor   int64
	now     time.Time      // the storage's clock,
	sent    driver.Instant // as read by a call that began at this moment
	took    time.Duration  // and lasted this long
}

// edit is a copy of a view, to which operations are applied.
type edit struct {
	Record
	base *view

	// The storage's clock, in Unix milliseconds, has reached earliest, and was not past
	// latest at the moment from.
	earliest, latest int64
	from             driver.Instant

	expired []Entry // removed from the copy
	changed bool    // the answers hold only once the copy is written
}

// newEdit copies v without its expired entries. New times to live count from the given
// moment, which is v.sent or later.
func (s *Store) newEdit(v *view, from driver.Instant) *edit {
	age := from.Sub(v.sent)
	e := &edit{
		Record: v.Record, base: v, from: from, earliest: v.now.UnixMilli(),
		latest: v.now.Add(s.config.Resolution + age + clock.Drift(age) + time.Millisecond - 1).UnixMilli(),
	}
	e.Holders, e.Waiters = e.unexpired(v.Holders), e.unexpired(v.Waiters)
	return e
}

// latestAt returns an upper bound of the storage's clock at an earlier moment.
func (e *edit) latestAt(moment driver.Instant) int64 {
	since := e.from.Left(moment)
	return e.latest - (since - clock.Drift(since)).Milliseconds()
}

func (e *edit) unexpired(entries []Entry) []Entry {
	return slices.DeleteFunc(slices.Clone(entries), func(entry Entry) bool {
		if entry.Until <= e.earliest {
			e.expired = append(e.expired, entry)
		}
		return entry.Until <= e.earliest
	})
}

// offer gives each waiter whose turn has come a short time to claim the lock. So a dead
// waiter delays the others only briefly, although waiters seldom renew their entries.
func (e *edit) offer() {
	n, _ := e.admitted(0)
	for i := range n {
		if w := &e.Waiters[i]; !w.Offered {
			w.Offered, w.Until = true, min(w.Until, e.earliest+w.TTL)
			e.changed = true
		}
	}
}

// change returns the write that stores the edit.
func (e *edit) change(key string) Change {
	e.Seq++
	last := max(e.latest, e.Token/1000) // a token that counts microseconds may be ahead of the clock
	for i := range e.Holders {
		last = max(last, e.Holders[i].Until)
	}
	keepUntil := time.UnixMilli(last).Add(retention + retentionStep).Truncate(retentionStep)
	if e.Success != 0 {
		keepUntil = time.UnixMilli(driver.MaxRecord) // the sweeps of every release obey it
	}
	return Change{Key: key, Version: e.base.version, Data: e.encode(), Holders: e.Holders, KeepUntil: keepUntil}
}
