package postgres

// This file describes the advisory lock store. Read it before the code.
//
// # What is stored
//
// Nothing is written to a table. A lock is the session-level advisory lock of a 64-bit key, which is a
// hash of the prefix and the name, unless the name comes from [Key]. A writer holds it exclusively, and a
// reader in shared mode. A second key, the queue lock, belongs to the waiter that is first in line.
//
// The session is the lease. A Locker has one shared session for each TTL, which carries many locks, and
// the server closes it after a TTL without a statement. (Before version 14, only TCP timeouts do.) Each
// session also holds a liveness key, by which other clients can tell whether it still exists.
//
// # What is sent
//
//	take     pg_try_advisory_lock(key); a reader, or a writer that will wait, yields to the queue lock
//	wait     the queue lock, then the lock itself, each in slices that end by lock_timeout
//	renew    a ping, for all locks of the session
//	release  pg_advisory_unlock(key)
//
// The takes and releases of one call share a round trip. A waiter blocks on a session of its own, or
// polls on the shared session if connections are scarce. Between slices it looks up the holders'
// liveness keys in pg_locks.
//
// A semaphore is the lock in shared mode, plus one exclusive lock for the slot: see package slot.
//
// # Why there cannot be two holders
//
//  1. Every process and every release maps a name to the same key. The server grants a key to one
//     session, or in shared mode to several.
//
//  2. The server grants a session the same key again, so it cannot keep that session's claims apart.
//     A claim therefore neither tries nor blocks while a conflicting claim of its session holds the
//     key, or has a statement for it in flight.
//
//  3. A claim is granted only after the server has answered that it took the lock, and only while the
//     session has not ended. A wait grants the lock to one writer, or to all waiting readers.
//
//  4. Trust counts from the sending of the session's last confirmed statement, and the server keeps the
//     session for a TTL from then. A waiter that blocks on its own session shortens that timeout, so
//     the server must confirm the full TTL again before the grant. A renewal needs an answered ping,
//     and never takes a lock.
//
//  5. Only the claim that has taken a key unlocks it, and only once. The server counts how often a session
//     has taken a shared lock. Readers that one wait has granted share one count, so only the last of
//     them unlocks. After an error the count is unknown, and the key's last claim unlocks whatever is
//     left.
//
//  6. When the client ends a session, it tells the holders before it closes the connection or
//     terminates the backend. Close leaves a session that still holds a lock to expire.
//
//  7. When the server ends a session, it frees the locks at once, and the holders learn of that within
//     lockDelay. So a waiter that has seen a holder's liveness key disappear waits for lockDelay before
//     its grant, unless another holder has come in between. The server frees the liveness key first, so
//     the waiter can tell even if it gets the lock at once.
//
// # What that assumes
//
//   - The server keeps its sessions. Step 7 protects a holder only from waiters that have looked it up,
//     and only if its pings fail. After a restart, a failover or a broken connection, any other claim
//     gets the lock before the holder knows. So does a claim on a second primary. Only fencing tokens
//     cover these cases.
//   - The clocks' rates differ by less than 1 %, and the server's timers are less than
//     [pgsession.Slack] early.
//   - The transport keeps the rules at the top of internal/pgsession/session.go.
//   - The engine keeps the rules in docs/internals/design.md. In particular, Claim.Lost cancels the lock's
//     Context before it returns, and trust counts from Answer.From. Calls may overlap, and may repeat
//     a name.
//
// Two names with the same hash exclude each other, which costs availability but not safety.
//
// # How tokens grow
//
// The statement that takes the lock then writes a WAL record, and its position is the token. The next
// holder writes later, so its position is greater. The reply is used only after the commit has flushed
// the record. If there is a synchronous standby, the grant is withdrawn unless the standby confirms it.
//
// A promotion or an upgrade can set the position back, so each timeline and each major version adds an
// offset.
//
// # What to read next
//
// These files have the functions that the steps above rest on:
//
//	internal/pgkeys/keys.go        1     Lock
//	acquire.go                     2, 3  tryLock, claimState.planAcquire, claimState.applyTry, claimState.grant
//	claim.go                       2, 3  claimState.setPhase, claimState.answer
//	batch.go                       3, 5  session.writeBatch, batch.apply, session.undo
//	wait_grant.go                  2-5   takeSQL, attempt.begin, attempt.accept, attempt.cleanUp, poller.accept, waiter.grant
//	wait_delay.go                  7     holderHistory.update, sleepLockDelay, newLivenessKey
//	renew.go                       4     session.renew
//	release.go                     5     claimState.planRelease, claimState.settle
//	session.go                     6     session.OnEnd, session.closeOrAbandon
//	release_broken.go              6     termination.tryOn, claimState.wasLost
//	token.go                             emitToken, tokenOffset, awaitStandby
//	internal/pgsession/session.go        Session.stopAs
//
// wait.go, wait_queue.go and wait_poll.go call the functions of wait_grant.go. They accept nothing after an
// error, and take no lock on a shared session during the lock delay. tx.go takes the same keys within a
// user's transaction, whose end frees them.
