package etcd

// This file describes the etcd store. Read it before the code.
//
// # What is stored
//
//	prefix/name~id   a key for each claim, whether it waits or holds
//	prefix/~LEASE    each lease's epoch key, written to void requests that may still arrive
//	prefix/~cluster  the marker that identifies the cluster
//
// The keys of a name are its queue, in the order of their create revisions. A holder's key is attached to
// a lease with its TTL, which the Locker's other locks with that TTL share. A waiter's key is attached to a lease of
// about 2 s, so that a dead waiter leaves soon. docs/internals/format.md has the details.
//
// # What is sent
//
//	take     a transaction: if the queue is empty, put the key under the lock's lease; otherwise join or read it
//	wait     put the key under the short lease, and watch the key ahead; then a transaction that moves
//	         the key to the lock's lease, if it is unchanged and no earlier key keeps it out
//	renew    a keep-alive for each lease, and then one linearizable read of the keys
//	release  delete the key
//
// The takes and releases of one call usually share a transaction.
//
// # Why there cannot be two holders
//
//  1. Different names have disjoint ranges of keys, and etcd orders all writes.
//
//  2. An exclusive claim takes the lock only if no older key is in the queue. A reader or slot needs the
//     number of older keys to exceed neither its own limit nor any of theirs. New keys queue behind it,
//     so a claim that fits always will.
//
//  3. A claim is granted only once its key is under the lock's lease. That write requires either an empty
//     queue, or the key as the claim wrote it. For a reader, a queue of readers counts as empty. A watch
//     may report an old deletion, so it decides only what the next transaction tests.
//
//  4. etcd checks all conditions of a transaction before it writes, so two takes of one name in a batch
//     would both find the queue empty. The engine never sends such a batch, because Traits.SameName is
//     unset.
//
//  5. Trust counts from the last confirmed renewal of the shared lease, which may precede the take. A
//     lease whose trust has run out is not renewed again.
//
//  6. Keep-alives are not replicated, so a deposed leader may answer one. A keep-alive therefore counts
//     only if a later answer has the same raft term. After an election the next renewal moves the keys to a
//     new lease, which no earlier leader can revoke. A grant on the old lease reports less than the TTL,
//     so the engine renews it at once.
//
//  7. A renewal must find the key as its holder wrote it, in a read that follows the keep-alive.
//
//  8. A request may arrive late, or several times. Each write that could create a key requires the lease's
//     epoch to be unchanged, and a release changes the epoch while such a request is in flight, or is
//     repeated. A waiter whose key was deleted and created again reads the queue anew. A later claim reuses
//     a key only if each take and release of it was sent once and answered.
//
// # What that assumes
//
//   - The cluster keeps what a quorum has confirmed. A restore from a snapshot does not.
//   - The clocks' rates differ by less than 1 %, and the servers' timers are less than slack early.
//   - No deposed leader resumes while the cluster is out of space. It then grants no new lease, so the locks
//     stay on the old one.
//   - The transport keeps the rules at the top of internal/transport/client.go, such as keeping to one
//     cluster.
//   - The engine keeps the rules in docs/internals/design.md. In particular, trust counts from
//     Answer.From, and every failed claim is freed, since other locks would keep its key alive.
//
// # How tokens grow
//
// The token is the create revision of the claim's key. Exclusive claims hold the lock in the order of these
// revisions, and a key keeps its own when it moves to another lease.
//
// # What to read next
//
// These files have the functions that the steps above rest on:
//
//	keys.go                       1        store.queueOf, isClaim
//	acquire.go                    2, 3, 5  claimState.acquireTxn, claimState.noRival, claimState.handleAcquire, claimState.grant
//	acquire_queue.go              2        claimState.viewOf, claimState.fits, mergeReader
//	store_txn.go                  4, 8     store.txn, store.exchange
//	store.go                      4        store.Traits
//	session.go                    5, 6, 8  lease.renewed, lease.isExpired, store.bumpEpoch
//	renew.go                      6, 7     store.keepLeaseAlive, store.confirmKeys
//	release.go                    8        claimState.releaseTxn, store.fenceInFlight
//	claim.go                      7, 8     claimState.holds, claimState.handleError, store.forget
//	internal/transport/client.go
