package lease

import (
	"crypto/rand"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
)

const (
	// Retention is how long an unused record stays. A clock that steps back by less does
	// not set tokens back.
	Retention = time.Hour
	// retentionStep rounds KeepUntil up, so that most writes leave an index on it alone.
	retentionStep = 10 * time.Minute
)

// view is a record at one version. It is not changed once it is shared.
type view struct {
	Record
	data    string // as it was read; "" after a write
	version string
	patched bool // Record lacks what others have written since version
	floor   int64
	now     time.Time      // the storage's clock,
	sent    driver.Instant // as read by a call that began at this moment
	took    time.Duration  // and lasted this long
}

// edit is a copy of a view, to which operations are applied.
type edit struct {
	Record
	base   *view
	config *Config

	// The storage's clock, in Unix milliseconds, has reached earliest, and was not past
	// latest at the moment from.
	earliest, latest int64
	from             driver.Instant

	expired []Entry // removed from the copy
	granted []Entry // the new holders
	attempt int     // how often the operation has started over, if the edit may become a patch
	changed bool    // the answers hold only once the copy is written
	early   bool    // a claim must wait for its token, and has no answer
}

// newEdit copies v without its expired entries. New times to live count from the given
// moment, which is v.sent or later.
func (s *Store) newEdit(v *view, from driver.Instant) *edit {
	age := from.Sub(v.sent)
	e := &edit{
		Record: v.Record, base: v, config: &s.config, from: from, earliest: v.now.UnixMilli(),
		latest: v.now.Add(s.config.Resolution + age + clock.Drift(age) + time.Millisecond - 1).UnixMilli(),
	}
	e.Holders, e.Waiters = e.unexpired(v.Holders), e.unexpired(v.Waiters)
	if !s.config.Patches {
		e.Epoch, e.PatchFrom, e.Freed = 0, 0, nil
	}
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

// room returns how many bytes are left for further entries.
func (e *edit) room() int { return e.config.MaxRecordSize - e.size() }

func (e *edit) hasRoomFor(entry *Entry) bool { return entrySize+len(entry.Owner) <= e.room() }

// change returns the write that stores the edit.
func (e *edit) change(key string, patch *Patch) Change {
	last := max(e.latest, e.Token/1000) // a token that counts microseconds may be ahead of the clock
	for i := range e.Holders {
		last = max(last, e.Holders[i].Until)
	}
	keepUntil := time.UnixMilli(last).Add(Retention + retentionStep).Truncate(retentionStep)
	if e.Success != 0 {
		keepUntil = time.UnixMilli(driver.MaxRecord) // the sweeps of every release obey it
	}
	c := Change{Key: e.config.storedKey(key), Version: e.base.version, Holders: e.Holders, KeepUntil: keepUntil, Patch: patch}
	if patch == nil {
		e.Seq++
		if e.config.VersionsRecur {
			e.Nonce = rand.Text()
		}
		if c.Key != key {
			e.Key = key
		}
		c.Data = e.encode()
	}
	return c
}
