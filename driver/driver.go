// Package driver is the contract between package lock and the stores that keep its locks,
// as database/sql/driver is between database/sql and the databases. You need it only to
// write a store. Implement [Store], and register your URL scheme:
//
//	func init() {
//		driver.Register(func(ctx context.Context, u *driver.URL) (driver.Store, error) {
//			prefix := u.Str("prefix", "")
//			if err := u.Check(); err != nil { // refuses unknown parameters
//				return nil, err
//			}
//			return connect(ctx, u.Addrs("1234"), prefix)
//		}, "mystore")
//	}
//
// A store carries out requests and reports their outcome. Package lock decides when to
// retry, renew and release, and how long a holder may trust its lock. A store owns its
// connections and sessions: it may reconnect, send keep-alives, repeat an idempotent
// request within a call, and remove in the background what its late requests left.
//
// A request without a reply may still take effect. Report it as [Unknown], never as [Held]
// or [Gone]. The [guide] has the steps, and package conformance tests the result.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/internals/writing.md
package driver

import (
	"context"
	"time"
)

// Store keeps locks.
//
// # How to write one
//
//  1. Write a type with the three methods of Store. If the store can tell a
//     waiter that its turn has come, make it a [Waiter] too; if it can tell who has a
//     lock, an [Inspector]. [Recorder], [Detacher] and [Watcher] are optional too.
//  2. Write an [Opener] for its URLs, and call [Register] in an init function. Like every
//     store, give it the parameter prefix: only clients with the same one exclude each other.
//  3. Prove it with one line in a test:
//     conformance.Run(t, conformance.Subject{Start: …})
//
// # What holds for every call
//
//   - The server's clock ends a lock, never a client's wall clock, which may be wrong by any
//     amount. Send the TTL as a duration. If the server has no clock, a waiter may take over a
//     lock whose entry it has seen unchanged for a whole TTL, as measured by [Now].
//   - Names are any bytes. Two names must never share a key in the store: encode them
//     injectively, or hash them to 128 bits or more.
//   - Turn the client's own retries off. If they cannot be turned off, each
//     request must be safe to carry out twice.
//   - Do not check names, TTLs or options: package lock refuses what Guarantees does
//     not allow. But do not round a TTL: a store that counts in whole seconds, say,
//     sets Traits.TTLStep. If its server can end a lock up to one step early, it adds that
//     step to every TTL and Keep.
//   - Do not put the operation, the lock's name or the store's before an error:
//     package lock does. Keep secrets out.
type Store interface {
	// Do makes one attempt for all the claims, and writes the Answer into each. It may send
	// several requests, but never waits for a lock to become free.
	// Claim.Op says what is asked for. The error of one claim must not
	// affect another. There are at most Traits.Batch claims, each with another name
	// unless Traits.SameName is set.
	//
	// Do must return within 100 ms after ctx has ended, with Unknown for the claims
	// that had no answer; what it has sent may go on. Unless Traits.Prompt is set, ctx
	// is not a user's: it ends after some seconds, since it is better then to ask again.
	//
	// Calls may overlap: for different claims, and for several renewals of one claim, also
	// beside its Free. A Free that returned Unknown is repeated: when the second is carried
	// out, another claim may have the lock. A Free that does not return is not repeated.
	Do(ctx context.Context, claims []*Claim)

	// Traits says what the store promises and how it wants to be called. It is
	// called once, before all other methods.
	Traits() Traits

	// Close frees the client's resources. It is called once. Calls that hang may still be
	// under way then, and with EndsProcess a Free may follow, which must free the lock.
	// Close must not free locks: those that are left are kept on purpose, and end by
	// themselves. A connection that carries locks stays open until the server ends it.
	Close() error
}

// Waiter is a [Store] that can tell a waiter that its turn has come. For other stores,
// package lock repeats Take after Answer.Again.
type Waiter interface {
	// Wait is called after the answer Queued or Held to a claim with Queue set. It
	// returns when another Take is worth it, and at once when ctx ends. It leaves the
	// Answer as it was, with two exceptions. If the store has granted the lock meanwhile,
	// Wait sets Granted and the fields that belong to it. If Wait has begun something at
	// the store, it sets Queued: that may go on until the next Take, Wait or Free of the
	// claim.
	Wait(ctx context.Context, c *Claim)
}

// Warner is a [Store] whose settings may work but be risky.
type Warner interface {
	// Warnings returns a sentence for each such setting, without secrets. lock.New logs them.
	Warnings() []string
}

// Op is what is asked for a [Claim].
type Op uint8

const (
	// Take takes the lock if it is free. The answer is Granted, Queued, Held, Gone or
	// Unknown. If the ID has the lock already, Take answers with the same grant, and does
	// not shorten its time to live: the request may be a late copy. While an earlier Take of
	// the claim is unanswered and could still take effect, the answer must not be Held or
	// Gone, after which no Free follows: answer Queued or Unknown, or void that request first.
	Take Op = iota

	// Renew sets the time to live to TTL from now, but never shortens it: an older
	// request may arrive after a newer one. It does not take a lock that is gone. The
	// answer is Granted, Gone or Unknown.
	Renew

	// Free removes whatever the claim has at the store: the lock, a place in a queue,
	// or a Take that had no answer. It touches no other claim. The answer is Gone or
	// Unknown; or Held, with Err as for Gone, if nothing is there now, but an unanswered
	// Take may still arrive: Free is then called again after Again. If Again is 0, the release
	// itself may not last, so Close waits for that second Free. For Granted, see Keep.
	Free
)

// Claim is one attempt to have a lock, from its first Take until it is Gone. Only one
// call uses it at a time: renewals and releases get copies.
type Claim struct {
	Op     Op
	Name   string        // 1 to 512 bytes, any
	ID     string        // a ULID of 26 letters and digits: the time when it was made and 50 to 80 random bits. It proves ownership and identifies a repeated request. No other claim ever has it
	Owner  string        // a label for people, at most 256 bytes; proves nothing
	TTL    time.Duration // the time to live from each Take and Renew on, with the user's Grace; whole milliseconds
	Fenced bool          // a fencing token is wanted
	Queue  bool          // the caller will wait, so the store may keep a place for it

	// Waited is how long the caller had queued behind other callers of its Locker when the claim began.
	Waited time.Duration

	// Others is how many may have the lock beside this claim: 0 for an exclusive lock,
	// n-1 for one of n slots, Any for a shared lock. It is 0 unless Guarantees has Slots
	// or Shared. One rule covers all: a claim gets the lock if the number of holders is
	// at most its own Others and the Others of each holder, and nobody waits before it.
	Others int

	// Publish is set for a leader's lock, whose followers need its Owner, and an Entry.ID for each
	// term. It matters only to a store that does not show those anyway, because that costs more.
	Publish bool

	// Keep, with Free, is how much longer to keep others out. The store ends the lock
	// after that time, even if nobody asks again, and answers Granted with the time that
	// is Left. A store that cannot set such a time renews the lock instead, and must set Left to
	// the TTL, so that Free is called again in time. Keep is at most MaxTTL: for a longer
	// MinHold, Free is repeated too.
	// Keep is a minimum: a late Renew may lengthen it, to one TTL from its arrival at most.
	Keep time.Duration

	// MinHoldLeft is Keep without that limit, for a store that shows it to others.
	MinHoldLeft time.Duration

	// Lost is set with Take. The store may call it when it learns by itself that the lock
	// is gone, with ErrTaken or ErrSessionEnded. It may call it from any goroutine, more
	// than once, and before the Take that got the lock has returned. Lost does not block.
	Lost func(error)

	Sent Instant // when the last call for it began; package lock sets it
	Data any     // the store's own. Take may write it; renewals read it at the same time

	Answer // of the last call; empty when a call begins
}

// Any is Claim.Others of a shared lock: any number of others may share it.
const Any = 1<<31 - 1

// MaxNumberedSlots is the greatest number of slots on a store with Guarantees.NumberedSlots.
// Finding that all n slots are held takes n round trips there.
const MaxNumberedSlots = 1000

// Answer is the outcome of a call for one [Claim].
type Answer struct {
	State State

	// Err says why the State is Unknown or Gone. It is nil if this call itself ended the
	// claim.
	Err error

	// Token is the fencing token of a Granted claim, or 0 for none. Only an exclusive claim
	// needs one. It is greater than in every earlier grant of the name, and does not change
	// while the claim has the lock.
	Token int64

	// Slot is the number of a Granted claim's slot in a semaphore, from 1 to Others+1. No
	// other holder has it, and it does not change while the claim has the lock.
	Slot int

	// From is the earliest moment at which a Granted claim's time to live can have begun.
	// Zero stands for the beginning of the call.
	From Instant

	// Left is the time to live of a Granted claim, or 0 if it is what was asked for. If it
	// is less, a Renew follows before Acquire returns. With Queued and Held, Left is how
	// long the holder has left, or 0 if that is not known.
	Left time.Duration

	// Holder is the holder's label, with Queued and Held, if it is known.
	Holder string

	// HeldFor is how long that holder had held the lock at about Claim.Sent, without its wait, or 0 if
	// that is not known.
	HeldFor time.Duration

	// Again is the longest pause before the next Take, with Queued and Held. If it is 0,
	// Wait decides, and a store without Wait is asked ten times a second.
	Again time.Duration
}

// State is what the store knows of a [Claim]. After Gone and Held nothing of the
// claim is at the store. After any other State, package lock calls Free in the end.
type State uint8

// The States.
const (
	Unknown State = iota // no answer: anything may be at the store, now or later
	Granted              // the claim has the lock
	Queued               // another has the lock, and the claim has a place in the queue
	Held                 // another may have the lock
	Gone                 // nothing is there, and no late copy of a request can bring it back
)

// Traits are what a [Store] promises, and how it wants to be called.
type Traits struct {
	Guarantees
	Tied bool // the store frees a process's locks as soon as the process ends, whatever Guarantees.Ends says
	// Slack is a holder's margin: it stops trusting its lock this long, plus a hundredth of the
	// TTL, before the TTL ends. 10 ms suits most stores. It must be far below MinTTL, and does not
	// allow the server to end a lock early.
	Slack time.Duration
	Batch int // how many claims a call may have; 0 stands for 1
	// Prompt says that Do obeys a user's ctx: it returns when ctx ends, even in the middle
	// of a request, and without harm to other claims. Package lock then makes a call for
	// one claim on the caller's goroutine, which is a little faster. False is always safe.
	Prompt bool
	// Calls is how many calls may be under way at a time, besides renewals; 0 stands for
	// 64. Claims share a call only when that many are under way. With a large Batch, a
	// few calls are faster. Another call may begin beside a slow one.
	Calls int
	// SameName says that a call may have several claims of one name, such as the renewals
	// of many readers.
	SameName bool
	// TTLStep, if not 0, is the unit in which the store counts a TTL, such as a second.
	// Package lock refuses a TTL that is not a multiple of it, at Open if it is the default.
	TTLStep time.Duration
}
