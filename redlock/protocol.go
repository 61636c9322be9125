package redlock

// This file describes the Redlock store. Read it before the code. docs/redlock-safety.md compares it with
// the published algorithm.
//
// # What is stored
//
// Each of several independent Redis servers has these keys. docs/internals/format.md has the rest.
//
//	prefix{name}          an entry, "<id> <arrival>-<number> <owner>", which expires after the TTL
//	prefix{name}:holders  the readers' entries, by their expiry
//	prefix{name}:queue    the waiters, by their arrival
//	prefix~mark           the server's run, and since when it has kept its data
//	prefix + "token"      the greatest fencing token that was written to this server
//
// A claim numbers its requests, and an entry has the number of the request that wrote it. Each request is
// carried out at most once, so an entry has been there ever since that request.
//
// # What is sent
//
// A request is lockScript with a batch of operations. It goes to its servers at once, and a take to all.
//
//	take     "take", which is SET NX PX for a free lock, with a deadline and the expected mark
//	wait     "queue", which takes the lock or a place; again after each message, and after a pause
//	renew    "renew", to the servers that are known to have the claim's entry
//	release  "free", which deletes the entry or offers the lock to the first waiter
//
// One take on all servers is a round. If a round's votes are split, the claim that came later gives its
// servers up with "yield". A holder copies its lock to the servers that lack it, which is a refill.
//
// A semaphore is the lock in shared mode, plus one exclusive lock for the slot: see package slot.
//
// # Why there cannot be two holders
//
//  1. A name has the same key on every server. A server grants a lock only if it is free, the claim's
//     own, or shared among readers.
//
//  2. A claim needs the grants of more than half of the configured servers, in one round. Any two such
//     majorities share a server. A server under two addresses counts once.
//
//  3. A server that may have lost its data has no vote in a round for MaxTTL, and no lock lasts longer,
//     so the locks that it has forgotten expire first. The script compares the mark itself, so a take that
//     was meant for the server before a restart is refused. So is one that arrives after its deadline.
//
//  4. A server whose clock has jumped has no vote for MaxTTL either, since its locks may have expired
//     early.
//
//  5. Trust counts from the earliest of the round's answered requests. Each grant and renewal sets at least
//     its claim's TTL, and a late request never shortens it.
//
//  6. A renewal needs a majority. A server counts only if it still has the entry of the very request that
//     took the lock there, so no other claim has held the lock on it in between. A refill counts from the
//     next renewal on. A server in quarantine gets one only just after a majority has granted or renewed
//     the lock, and the engine accepts no renewal once trust has run out.
//
//  7. A release frees only the claim's own entry, and a yield only one that no later request wrote. A claim
//     that was granted never yields. A release is repeated on each server until no late take can arrive,
//     or all that the claim stored has expired.
//
// # What that assumes
//
//   - The clocks of a majority do not jump together, and their rates are within 1 % of the client's. A new
//     Locker cannot see an earlier jump of less than [voters.MaxSkew].
//   - A loss of data shows in the mark, and Options.Quarantine is On. All Lockers of a prefix have the same
//     servers and MaxTTL.
//   - The servers keep the rules at the top of internal/voters/voters.go.
//   - The engine keeps the rules in docs/internals/design.md. In particular, claims have distinct IDs
//     of one length, and no TTL exceeds Traits.MaxTTL. A renewal's trust counts from Claim.Sent.
//
// # How tokens grow
//
// Each server returns its counter with its grant. The token is greater than those of a majority, and the
// claim is granted once a majority has stored it while still holding the claim's entry. The next holder's
// majority shares a server with that one, and so reads a counter that is at least this token. Usually one
// round trip does both: see token.go.
//
// A token is also about the time in microseconds, which takes the place of a lost counter. So the level
// is [lock.FencingVolatile]. test/simulated/model has a model of these rules.
//
// # What to read next
//
// These files have the functions that the steps above rest on:
//
//	keys.go                    1        store.keysOf, claimState.entry
//	acquire.go                 1, 3, 5  takeLua, round.ask, round.close, node.acquire
//	scripts.go                 1, 3     lockScript, readersLua
//	acquire_vote.go            2        vote.count, vote.won
//	quorum.go                  2, 4     quorumOf, store.majority, store.votes
//	node.go                    3        node.execTimed
//	claim.go                   6, 7     claimState.begin, claimState.recordAcquire
//	renew.go                   5, 6     renewLua, renewal.ask, renewal.close
//	renew_refill.go            6        store.refill, store.refillAfter
//	release.go                 7        freeLua, claimState.yield, claimState.recordRelease
//	token.go                            round.issueToken, round.confirmProposal, tokenWrite.send
//	internal/voters/voters.go  3, 4
//
// quarantine.go, handshake.go and clocks.go in internal/voters carry out its rules.
