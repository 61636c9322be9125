package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// update is the work on one record.
type update struct {
	key    string
	isJob  bool // it is the record of a job
	claims []*driver.Claim
	decode func(data string) (Record, error)
	apply  func(*update) // changes edit; called again after each conflict
	group  *group        // may be nil

	hasUserContext bool // see caller.go

	conflicted   *view           // the base of the last write
	yieldsUntil  driver.Instant  // the latest end of its pause: see yieldsToFellow
	edit         *edit           // nil if the record must be read
	patch        *Patch          // the edit, if it is written as one
	holdsPatches bool            // patch is not the edit, but makes way for it
	awaitsTick   bool            // the edit, if any, only prepares the record's first token
	mayHaveFreed []*driver.Claim // releases whose write is in doubt
	done         bool
	err          error
}

// commit reads, edits and writes the records until each update has succeeded or failed.
func (s *Store) commit(ctx context.Context, updates []*update) {
	for _, u := range updates {
		s.editCached(u, len(updates) == 1)
	}
	var pause backoff.Exponential
	for attempt := 0; ; attempt++ {
		began := time.Now()
		if s.peeker != nil {
			s.read(ctx, filter(updates, func(u *update) bool { return len(u.claims) > 0 }), attempt, true)
		}
		s.read(ctx, updates, attempt, false)
		for _, u := range updates {
			if s.yieldsToFellow(u) {
				u.edit = nil
			}
		}
		s.write(ctx, updates, attempt)
		if updates = filter(updates, func(u *update) bool { return !u.done }); len(updates) == 0 {
			return
		}
		if tick := s.tickPause(updates); tick > 0 {
			backoff.Sleep(ctx, tick)
		} else if attempt > 0 { // the first usually ends with a create, or an outdated cached view
			took := time.Since(began)
			pause.Min, pause.Max = s.retryPauses(ctx, updates)
			backoff.Sleep(ctx, max(pause.Next(), renewalPause(updates, took)))
			if isTooLateToRenew(ctx, updates, took) {
				<-ctx.Done()
			}
		}
		if ctx.Err() != nil {
			failAll(updates, fmt.Errorf("%w: %w until the timeout", driver.ErrUnavailable, ErrConflict))
			return
		}
	}
}

// retryPauses returns the range of the pauses after conflicts. A record takes one compare-and-swap
// per round trip, so claims that have nothing to lose by waiting leave those to the others.
func (s *Store) retryPauses(ctx context.Context, updates []*update) (least, most time.Duration) {
	least, most = time.Millisecond, 64*time.Millisecond
	if slices.ContainsFunc(updates, (*update).isUrgent) {
		return least, most
	}
	roundTrip := s.roundTrip()
	return max(least, roundTrip), max(most, min(16*roundTrip, groupDelay(ctx)))
}

// isUrgent is false for a compare-and-swap whose claims only ask for their first entry.
func (u *update) isUrgent() bool {
	return u.patch != nil || len(u.claims) == 0 ||
		slices.ContainsFunc(u.claims, func(c *driver.Claim) bool { return c.Op != driver.Take || stateOf(c).wrote })
}

// roundTrip is the mean time of a read. The last read bounds it, since a stall stays in the mean for
// as long as the Store is idle.
func (s *Store) roundTrip() time.Duration {
	mean, _ := s.reads.Smoothed()
	return min(mean, 2*s.reads.Last())
}

// editCached applies an update to the version that its only claim knows, if there is one.
func (s *Store) editCached(u *update, mayPatch bool) {
	if len(u.claims) != 1 || s.config.Recreates {
		return
	}
	now := driver.Now()
	if v := cachedView(u.claims[0], now, mayPatch && s.config.Patches); v != nil {
		u.edit = s.newEdit(v, now)
		if u.apply(u); !u.edit.changed { // only a write proves that v is current
			u.edit = nil
		} else if u.claims[0].Op == driver.Free {
			u.edit.offer(u.claims[0], false)
		}
	}
}

// read reads the records that have no edit, and applies their updates. A peek leaves no edit where
// the answers need a read.
func (s *Store) read(ctx context.Context, updates []*update, attempt int, peek bool) {
	if updates = filter(updates, func(u *update) bool { return !u.done && u.edit == nil }); len(updates) == 0 {
		return
	}
	sent := driver.Now()
	snapshots, err := s.snapshotsOnLiveConn(ctx, updates, peek)
	if err != nil {
		if !errors.Is(err, ErrConflict) {
			failAll(updates, err)
		}
		return
	}
	took := driver.Now().Sub(sent)
	s.reads.Observe(took)
	for i, u := range updates {
		snapshot := snapshots[i]
		record, err := u.decode(snapshot.Data)
		if err != nil {
			u.fail(err)
			continue
		}
		v := &view{Record: record, data: snapshot.Data, version: snapshot.Version, floor: s.config.floor(&snapshot), now: snapshot.Now, sent: sent, took: took}
		u.edit, u.awaitsTick = s.newEdit(v, sent), false
		if s.config.Patches && attempt > 0 && v.acceptsPatches() {
			u.edit.attempt = attempt
		}
		u.apply(u)
		if len(u.claims) > 0 {
			u.edit.offer(u.claims[0], s.watcher == nil)
		}
		switch {
		case !u.edit.changed && peek && slices.ContainsFunc(u.claims, func(c *driver.Claim) bool { return c.State != driver.Queued }):
			u.edit = nil
		case !u.edit.changed:
			s.finish(u, v)
		case v.version == "":
			u.edit = s.newEdit(v, sent) // create it empty
		case u.edit.early:
			s.postpone(u)
		}
	}
}

// snapshots reads the records. A [Creator] also creates those that a claim asks for the first time.
func (s *Store) snapshots(ctx context.Context, updates []*update, peek bool) ([]Snapshot, error) {
	keys := make([]string, len(updates))
	var wanted []string
	for i, u := range updates {
		keys[i] = s.config.storedKey(u.key)
		if s.creator != nil && slices.ContainsFunc(u.claims, isFirstTake) {
			wanted = append(wanted, keys[i])
		}
	}
	if peek {
		return s.request(ctx, updates[0], func(ctx context.Context) ([]Snapshot, error) { return s.peeker.Peek(ctx, keys) })
	}
	if wanted == nil {
		return s.request(ctx, updates[0], func(ctx context.Context) ([]Snapshot, error) { return s.backend.Read(ctx, keys) })
	}
	snapshots, err := s.creator.ReadOrCreate(ctx, keys, wanted)
	// Also after an error other than a timeout: unused records may have filled the storage.
	if err != nil && ctx.Err() == nil || slices.ContainsFunc(snapshots, func(s Snapshot) bool { return s.Version != "" && s.Data == "" }) {
		s.sweeps.start()
	}
	return snapshots, err
}

func isFirstTake(c *driver.Claim) bool { return c.Op == driver.Take && stateOf(c).last.Load() == nil }

// write stores the edits. An update that is not done afterwards starts over.
func (s *Store) write(ctx context.Context, updates []*update, attempt int) {
	if updates = filter(updates, func(u *update) bool { return !u.done && u.edit != nil }); len(updates) == 0 {
		return
	}
	if s.config.Patches {
		s.choosePatches(updates, attempt)
	}
	changes := make([]Change, len(updates))
	for i, u := range updates {
		changes[i] = u.edit.change(u.key, u.patch)
		changes[i].Renewal = areRenewals(u.claims)
		changes[i].Attempt = attempt
	}
	sent := driver.Now()
	receipts, err := s.request(ctx, updates[0], func(ctx context.Context) ([]Receipt, error) { return s.writeInTime(ctx, changes) })
	for i, u := range updates {
		base := u.edit.base
		if base.version == "" {
			s.sweeps.start() // also after an error: unused records may have filled the storage
		}
		switch {
		case errors.Is(err, ErrConflict):
		case err != nil:
			if base.version != "" && !errors.Is(err, lock.ErrRefused) {
				u.noteWrite(base, err)
			}
			u.fail(err)
		case receipts[i].InDoubt && base.version != "":
			u.noteWrite(base, ErrConflict)
			if receipts[i].Err != nil {
				u.fail(receipts[i].Err)
			}
		case receipts[i].Err != nil:
			u.fail(receipts[i].Err)
		case base.version != "" && receipts[i].Version != "" && !u.holdsPatches && !u.awaitsTick:
			v := &view{Record: u.edit.Record, version: receipts[i].Version, now: base.now, sent: base.sent}
			if !receipts[i].Now.IsZero() {
				v.now, v.sent = receipts[i].Now, sent
			}
			if u.patch != nil {
				v.version, v.patched = base.version, true // so a compare-and-swap of v fails
			}
			u.noteWrite(base, nil)
			s.finish(u, v)
			s.local.wake(u.key, &v.Record, base.data == "" && u.patch != nil && u.claims[0].Op == driver.Free)
		}
		u.edit, u.conflicted = nil, base
	}
}

func (s *Store) writeInTime(ctx context.Context, changes []Change) ([]Receipt, error) {
	receipts, err := s.backend.Write(ctx, changes)
	if err == nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: the write was not confirmed in time: %w", driver.ErrUnavailable, ctx.Err())
	}
	return receipts, err
}

func areRenewals(claims []*driver.Claim) bool {
	return len(claims) > 0 && !slices.ContainsFunc(claims, func(c *driver.Claim) bool { return c.Op != driver.Renew })
}

// noteWrite records in the claims that a write to base was applied, or may be.
func (u *update) noteWrite(base *view, err error) {
	for _, c := range u.claims {
		if i := indexOf(u.edit.Holders, c.ID); i >= 0 && err == nil {
			stateOf(c).confirmed.Store(u.edit.Holders[i].Until)
		}
		if c.Op == driver.Free && c.Err == nil && err != nil {
			u.mayHaveFreed = append(u.mayHaveFreed, c)
		}
		if c.Op == driver.Take && (c.State == driver.Granted || c.State == driver.Queued) {
			state := stateOf(c)
			state.wrote = true
			if err != nil {
				state.inDoubt = base
			}
		}
	}
}

// finish makes the answers final. v is the current version.
func (s *Store) finish(u *update, v *view) {
	u.done = true
	for _, c := range u.claims {
		stateOf(c).last.Store(v)
		if c.Queue && (c.State == driver.Queued || c.State == driver.Held) {
			c.Again = s.nextAttempt(c, u.edit)
		}
	}
}

func (u *update) fail(err error) {
	u.done, u.err = true, err
	for _, c := range u.claims {
		fail(c, err)
	}
}

func failAll(updates []*update, err error) {
	for _, u := range updates {
		u.fail(err)
	}
}

func filter(updates []*update, keep func(*update) bool) []*update {
	return slices.DeleteFunc(slices.Clone(updates), func(u *update) bool { return !keep(u) })
}
