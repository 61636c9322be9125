package sim

import (
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// records is storage for package lease, with a clock that may be as coarse as Kubernetes'.
type records struct {
	resolution time.Duration
	flaw       string
	isBucket   bool // as on S3, a version stands for the data, and there is no Floor

	mu       sync.Mutex
	revision int64
	byKey    map[string]lease.Snapshot
	keep     map[string]time.Time // KeepUntil, by version
	changed  chan struct{}        // closed by the next write

	// standby has the records as they were when the synchronous standby was cut off; nil while it is not.
	standby map[string]lease.Snapshot
}

func newRecords(resolution time.Duration) *records {
	return &records{resolution: resolution, byKey: map[string]lease.Snapshot{}, keep: map[string]time.Time{}, changed: make(chan struct{})}
}

func (r *records) now() time.Time { return time.Now().Truncate(r.resolution) }

func (r *records) Read(_ context.Context, keys []string) (snapshots []lease.Snapshot, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range keys {
		s := r.byKey[key]
		s.Now = r.now()
		snapshots = append(snapshots, s)
	}
	return snapshots, nil
}

func (r *records) Write(_ context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	return r.write(changes).receipts, nil
}

type commit struct {
	receipts   []lease.Receipt
	replicated bool
}

func (r *records) write(changes []lease.Change) commit {
	r.mu.Lock()
	defer r.mu.Unlock()
	receipts := make([]lease.Receipt, len(changes))
	for i, c := range changes {
		applies := r.byKey[c.Key].Version == c.Version
		if c.Patch != nil {
			c.Data, applies = r.patched(r.byKey[c.Key].Data, c.Patch)
			if keep := r.keep[r.byKey[c.Key].Version]; keep.After(c.KeepUntil) {
				c.KeepUntil = keep
			}
		}
		if !applies && r.flaw != "a write ignores the version" {
			continue
		}
		r.revision++
		s := lease.Snapshot{Data: c.Data, Version: strconv.FormatInt(r.revision, 10), Floor: r.revision}
		if r.isBucket {
			s.Version, s.Floor = fmt.Sprintf("%x", sha256.Sum256([]byte(c.Data))), 0
		}
		if r.flaw == "a deleted record restarts its tokens" {
			s.Floor = 0
		}
		r.byKey[c.Key], r.keep[s.Version], receipts[i].Version = s, c.KeepUntil, s.Version
		if r.resolution == time.Second { // as on Kubernetes
			receipts[i].Now = r.now()
		}
	}
	close(r.changed)
	r.changed = make(chan struct{})
	return commit{receipts, r.standby == nil}
}

func (r *records) patched(data string, p *lease.Patch) (_ string, applies bool) {
	for _, c := range p.Conditions {
		if n := strings.Count(data, c.Text); (n < c.Min || n > c.Max) && r.flaw != "a patch ignores its conditions" {
			return data, false
		}
	}
	for _, replacement := range p.Replacements {
		data = strings.ReplaceAll(data, replacement.Old, replacement.New)
	}
	return data, true
}

func (r *records) Close() error { return nil }

// deleteUnused is a sweep without the hour of retention. It spares what is to be kept for longer.
func (r *records) deleteUnused() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, s := range r.byKey {
		kept := time.Until(r.keep[s.Version]) > 24*time.Hour && r.flaw != jobFlaw+"a sweep removes records"
		if live, _ := expect.LiveEntries(s.Data); len(live) == 0 && !kept {
			delete(r.byKey, key)
		}
	}
}

// cutOffStandby makes writes visible that cannot be confirmed. After the given time the standby is
// promoted, and they are lost.
func (r *records) cutOffStandby(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.standby != nil {
		return
	}
	r.standby = maps.Clone(r.byKey)
	time.AfterFunc(d, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.byKey, r.standby = r.standby, nil
	})
}

// remoteRecords is one client's way to the records, over the world's network.
type remoteRecords struct {
	*records
	w   *world
	cut *partition
}

// roundTrip lets a request arrive late, twice or never, even after its caller has left.
func roundTrip[T any](ctx context.Context, w *world, copies int, serve func() (T, error)) (reply T, err error) {
	replies := make(chan T, 1)
	for n := range copies {
		go func() {
			if !w.travel(ctx) {
				return
			}
			if reply, _ := serve(); n == 0 && w.travel(ctx) {
				replies <- reply
			}
		}()
	}
	select {
	case reply = <-replies:
		return reply, nil
	case <-ctx.Done():
		return reply, fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err())
	}
}

func (r remoteRecords) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	if r.w.chance(20) {
		r.deleteUnused()
	}
	return roundTrip(ctx, r.w, 1, func() ([]lease.Snapshot, error) {
		r.cut.delay(r.w)
		return r.records.Read(ctx, keys)
	})
}

func (r remoteRecords) Write(ctx context.Context, changes []lease.Change) (receipts []lease.Receipt, _ error) {
	if r.w.chance(2) { // the connection breaks, and the request still arrives
		go roundTrip(ctx, r.w, 2, func() ([]lease.Receipt, error) { return r.records.Write(ctx, changes) })
		return nil, driver.ErrUnavailable
	}
	if r.isBucket && r.w.chance(5) { // a copy was sent before, and arrives at any time
		go roundTrip(ctx, r.w, 1, func() ([]lease.Receipt, error) { return r.records.Write(ctx, changes) })
		defer func() {
			for i := range receipts {
				receipts[i].InDoubt = receipts[i].Version == ""
			}
		}()
	}
	if r.w.chance(1) && r.w.chance(50) {
		r.cutOffStandby(r.w.upTo(6 * time.Second))
	}
	c, err := roundTrip(ctx, r.w, 1, func() (commit, error) {
		r.cut.delay(r.w)
		return r.write(changes), nil
	})
	receipts = c.receipts
	trusted := c.replicated || r.flaw == "a write is confirmed without the standby" ||
		r.flaw == jobFlaw+"a record is confirmed without the standby" && changes[0].Key == lease.SuccessKey("", jobName)
	if err == nil && !trusted {
		if r.w.chance(50) { // somebody ends the wait early
			return nil, driver.ErrUnavailable
		}
		<-ctx.Done() // the driver cancels the wait, and the server reports success
	}
	for i := range receipts {
		if changes[i].Renewal && r.w.chance(5) {
			receipts[i] = lease.Receipt{}
		}
	}
	return receipts, err
}

type watchedRecords struct{ remoteRecords }

func (r watchedRecords) Watch(ctx context.Context, key, version string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		if version == "" && !yield("", nil) {
			return
		}
		for ctx.Err() == nil && r.w.travel(ctx) {
			r.mu.Lock()
			s, changed := r.byKey[key], r.changed
			r.mu.Unlock()
			if s.Version != version && !yield(s.Data, nil) {
				return
			}
			version = s.Version
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
}

// peekedRecords sometimes shows a client a version that it has seen before.
type peekedRecords struct {
	remoteRecords
	seen *sync.Map
}

func (r peekedRecords) Peek(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	snapshots, err := r.Read(ctx, keys)
	for i, current := range snapshots {
		if old, _ := r.seen.LoadOrStore(keys[i], current); r.w.chance(20) {
			snapshots[i] = old.(lease.Snapshot)
			snapshots[i].Now = current.Now
		} else if r.w.chance(30) {
			r.seen.Store(keys[i], current)
		}
	}
	return snapshots, err
}

var leaseTraits = driver.Traits{Guarantees: driver.Guarantees{Backend: "lease", Fencing: driver.FencingDurable, MinTTL: time.Second}, Calls: 2}

// leaseStores gives a world package lease in place of the memory store. The seed chooses
// between a fine clock with polling and patches or peeks, a coarse one with watches, and a bucket.
func leaseStores(w *world) func(int, *partition) driver.Store {
	storage := newRecords(time.Microsecond)
	if w.seed%2 == 1 && w.flaw != "a patch ignores its conditions" || w.flaw == "the clock is coarser than it says" {
		storage.resolution = time.Second
	}
	storage.flaw, storage.isBucket = w.flaw, w.seed%4 == 3 && w.flaw == ""
	if storage.isBucket {
		w.firstToken = storage.resolution
	}
	return func(i int, cut *partition) driver.Store {
		remote := remoteRecords{storage, w, cut}
		config := lease.Config{Traits: leaseTraits, Resolution: storage.resolution, Batch: 1 + i, RenewBatch: 3, Parallel: 2}
		if w.flaw == "the clock is coarser than it says" {
			config.Resolution = 0
		}
		if storage.isBucket {
			config.VersionsRecur, config.ClockFloor = true, true
			return withTokens{lease.New(remote, config)}
		}
		if storage.resolution == time.Second {
			return lease.New(watchedRecords{remote}, config)
		}
		if w.seed%8 == 4 && w.flaw == "" {
			return lease.New(peekedRecords{remote, new(sync.Map)}, config)
		}
		config.Patches = w.seed%8 != 0 || i > 0 || w.flaw == "a patch ignores its conditions"
		return lease.New(remote, config)
	}
}

// withTokens asks for a token with each claim, since the world expects one of each exclusive holder.
type withTokens struct{ *lease.Store }

func (s withTokens) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		if c.Op == driver.Take {
			c.Fenced = c.Others == 0
		}
	}
	s.Store.Do(ctx, claims)
}
