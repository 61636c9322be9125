// Package lease builds a lock store on any storage that can read a versioned record and
// write it if it is unchanged. Expiry, fencing tokens, MinHold, late requests, readers,
// slots, the queue of waiters, Inspect, Break, detached locks and the records of jobs are all here.
//
// Each lock is one [Record] with its holders and waiters. Every operation reads it, edits
// it and writes it back, and starts over after a conflict. On some storage a contended record
// is written as a [Patch], which seldom conflicts. Four rules make that safe:
//
//   - An entry ends at a time on the storage's clock. Its writer adds the TTL to an upper
//     bound of that clock, and others compare with a lower bound.
//   - A request that got no answer can only apply to the version that it read. Any later
//     write voids it. A patch can only apply to the epoch that it read, and a new epoch voids it.
//   - A record is created empty, and only then claimed. So a late create takes no lock, and
//     a token never comes from a time when the record did not exist.
//   - Only a write that was confirmed in time proves that a claim has the lock. Reads may show
//     other writes too, which a failover loses: Postgres commits a write that is canceled
//     while it waits for a synchronous standby, and reports success.
package lease

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Backend is linearizable storage of versioned records. Its errors follow the rules of
// [driver.Answer]. A call has at most as many keys as [Config] says, all different, and
// returns soon after ctx has ended.
type Backend interface {
	// Read returns a Snapshot for each key.
	Read(ctx context.Context, keys []string) ([]Snapshot, error)

	// Write applies each change whose record still has that Version, and returns a Receipt
	// for each change. If it repeats a write that may have been applied, it must set
	// Receipt.InDoubt. An error that wraps lock.ErrRefused says that no existing record was changed.
	Write(ctx context.Context, changes []Change) ([]Receipt, error)

	Close() error
}

// ErrConflict may be returned by Read and Write if a concurrent call made them fail
// without effect.
var ErrConflict = errors.New("conflict with a concurrent write")

// Snapshot is a record as it was read.
type Snapshot struct {
	Key     string    // set by List
	Data    string    // "" if the record is empty
	Version string    // "" if there is no record. Unless Config.VersionsRecur is set, it never recurs, even after the record was deleted
	Now     time.Time // the storage's clock during the call, truncated to Config.Resolution
	Floor   int64     // greater than the Floor of every earlier version, also of a deleted record. See Config.ClockFloor
}

// Change replaces a record.
type Change struct {
	Key       string
	Version   string // that was read; "" creates the record
	Data      string // ASCII, at most Config.MaxRecordSize bytes
	Holders   []Entry
	KeepUntil time.Time // a Sweeper may remove the record after this time, which rarely changes
	Renewal   bool      // it only renews locks, so Write may report a conflict although it was applied
	Attempt   int       // how often the operation has started over

	// Patch, if not nil, takes the place of Version and Data, and KeepUntil must not fall. It is
	// applied if the record exists and meets its conditions. See Config.Patches.
	Patch *Patch
}

// Receipt is the outcome of a [Change].
type Receipt struct {
	Version string    // the new one; "" after a conflict. It does not matter for a create
	Now     time.Time // as in Snapshot; zero if the storage does not tell
	Err     error     // why this change was not applied, if another attempt is futile for now

	// InDoubt says that Write has repeated a change without success, and that an earlier copy
	// may have been applied, or still may be.
	InDoubt bool
}

// Creator is a [Backend] that can create records as it reads. A name's first use then costs no
// more round trips than a later one.
type Creator interface {
	// ReadOrCreate is Read, but tries to create the missing ones among wanted, empty. Now and
	// Floor of such a record are from after its creation.
	ReadOrCreate(ctx context.Context, keys, wanted []string) ([]Snapshot, error)
}

// Peeker is a [Backend] whose Read is costly. Claims peek instead, and read only for an answer that
// no write proves. That a waiter is still queued needs no proof.
type Peeker interface {
	// Peek is Read, but may return versions that are outdated, or that a failover will lose. Now is
	// never outdated, except that of a missing record, which only decides how long it stays if it is
	// created and then not used.
	Peek(ctx context.Context, keys []string) ([]Snapshot, error)
}

// Lister is a [Backend] that supports lock.List.
type Lister interface {
	// List yields the records whose keys begin with prefix. It may yield others too.
	List(ctx context.Context, prefix string) iter.Seq2[Snapshot, error]
}

// Watcher is a [Backend] that reports changes. Without one, waiters poll.
type Watcher interface {
	// Watch yields the Data of each version after the given one, until ctx ends or it fails.
	// Without a version it yields "" once the watch is in place, and then the current Data.
	Watch(ctx context.Context, key, version string) iter.Seq2[string, error]
}

// Sweeper is a [Backend] that removes unused records.
type Sweeper interface {
	// Sweep removes some records whose KeepUntil has passed, and reports whether there may be more.
	Sweep(ctx context.Context) (more bool, err error)
}

// Config describes a [Backend].
type Config struct {
	Traits     driver.Traits // New adds what all lease stores have in common
	Prefix     string        // of the user; see [CheckPrefix]
	Location   string        // of the records on the server, such as a table. Tickets depend on it: see [driver.Detacher]
	Resolution time.Duration // of the storage's clock
	Batch      int           // keys in one call; 0 stands for 1
	RenewBatch int           // keys in one call for renewals, if that is more than Batch
	RenewCalls int           // calls for renewals at a time; 0 stands for Traits.Calls
	Parallel   int           // backend calls at a time for one batch of claims; 0 stands for 1
	Patches    bool          // Write applies Change.Patch

	MaxRecordSize int           // in bytes; 0 stands for [MaxRecordSize]. It limits the holders and waiters of a lock
	MaxSlots      int           // of a semaphore; 0 stands for [MaxSlots], which it must not exceed
	MaxPoll       time.Duration // the longest pause of a waiter with a long TTL; 0 stands for 250 ms, the least
	MaxKeyLen     int           // longer keys end in a hash; 0 for no limit, else above [HashLen]

	// VersionsRecur says that Version is a hash of Data, as an ETag is. Each write then has a nonce.
	VersionsRecur bool
	// Recreates says that Write may apply a change to a record that was deleted. Each write then
	// follows a read, so that a holder learns of the deletion. A write in flight still undoes it,
	// and may set the token back, so no sweep may delete records.
	Recreates bool
	// ClockFloor says that the storage has no counter for Snapshot.Floor, so that tokens come from its
	// clock, which must be read after the record. A record gives its first token in the tick after its
	// creation: a claim that asks for one waits until then, and others get none. Parallel then limits
	// only renewals.
	ClockFloor bool
}
