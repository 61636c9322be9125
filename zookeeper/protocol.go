package zookeeper

// This file describes the ZooKeeper store. Read it before the code.
//
// # What is stored
//
//	prefix/name~                 the queue of a name: a container node
//	prefix/name~/id-session~seq  an ephemeral, sequential node for each claim, whether it waits or holds
//
// The session is the lease. Its timeout is the TTL, and the Locker's locks with that TTL share it. A node's
// name also says how many others may hold the lock beside it. Its version is 1 while its claim is marked as
// waiting. docs/internals/format.md has the details.
//
// # What is sent
//
//	take     create the node, and list the queue in the same round trip
//	wait     watch the node ahead, and after 0.1 s write the own node to mark it as waiting; when the
//	         turn has come, write the node to remove the mark, or list the queue if there is none
//	renew    a transaction that checks the version of each lock's node
//	release  delete the node
//
// A claim that will not wait usually first reads the queue, and creates no node if the lock is held.
//
// # Why there cannot be two holders
//
//  1. Different names have different queues. Sequence numbers order a queue's nodes. Where they may have
//     overflowed, the zxids that created the nodes do.
//
//  2. An exclusive claim may hold the lock only if no older node is in the queue. A reader or slot needs the
//     number of older nodes to exceed neither its own limit nor any of theirs. Older nodes can only disappear.
//
//  3. A listing counts only if it contains the claim's own node, since the server then knows all older
//     nodes. A last read or write must find that node before the grant. The reads use one connection,
//     because another server may lag.
//
//  4. A reader does without the listing only if an earlier listing showed only readers, and the queue's
//     version proves that no other kind of claim has come since.
//
//  5. A waiter deletes a dead waiter's node only in the version that marks it as waiting. A claim that may
//     have this mark is granted only after a confirmed write has removed it. So either the delete or the
//     write fails.
//
//  6. Trust counts from the session's last proof, not from the request. Only a successful write or
//     transaction is a proof, since it needs a quorum. Followers report their sessions to the leader late,
//     so it proves only its connection's handshake, and requests that were sent two ticks and answered one
//     tick earlier.
//
//  7. A renewal must find the node in the version in which its holder left it.
//
//  8. A create without an answer may still be carried out. Before the claim goes on or is freed, it sends a
//     transaction in the same session, after whose answer that cannot happen, and looks for its node.
//
// # What that assumes
//
//   - The ensemble keeps what a quorum has confirmed. With forceSync=no, a power cut can lose it.
//   - No server's tickTime exceeds Options.Tick.
//   - The clocks' rates differ by less than 1 %.
//   - The transport keeps the rules at the top of internal/zkclient/client.go, such as keeping to one
//     ensemble.
//   - The engine keeps the rules in docs/internals/design.md. In particular, trust counts from
//     Answer.From, and every failed claim is freed, since other locks would keep its node alive. The
//     takes, waits and releases of one claim never overlap, and no wait follows a failed take.
//
// # How tokens grow
//
// The token is the zxid that created the claim's node. Exclusive claims hold the lock in the order in which
// their nodes were created, and zxids keep growing when a queue is deleted and made again.
//
// # What to read next
//
// These files have the functions that the steps above rest on:
//
//	keys.go                       1           store.queue, splitBySequence
//	acquire.go                    2, 3, 6, 8  claimState.advance, claimState.joinQueue, claimState.grant, claimState.search
//	acquire_queue.go              1-3         predecessors.fits, claimState.updatePredecessors, claimState.behind
//	shared_readers.go             4           claimState.joinAsReader
//	wait.go                       2
//	shared.go                     5           claimState.takeSlot
//	wait_turn.go                  5           claimState.evictDeadWaiter, claimState.takeTurn
//	renew.go                      6, 7        session.confirm
//	release.go                    8           claimState.free
//	internal/zkclient/request.go  3, 6        Session.OnOneConn, Pending.Await
//	internal/zkclient/trust.go    6           trust.proveEarlier
//	internal/zkclient/client.go
