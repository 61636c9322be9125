package redis

// This file describes the Redis store. Read it before the code.
//
// # What is stored
//
//	prefix{name}          "<id> <token> <owner>", which expires after the TTL
//	prefix{name}:holders  the readers or the holders of slots, by their expiry
//	prefix{name}:queue    the waiters, by their arrival
//	prefix{name}:void     tombstones of claims whose requests may still arrive
//	prefix + "token"      the counter of fencing tokens, if Options.Counter is set
//
// While readers or slots hold the lock, its key contains a mark that keeps exclusive claims out, and
// expires with the last of them. docs/internals/format.md has the other keys and values.
//
// # What is sent
//
//	take     SET key value NX PX ttl; acquireScript for a token, a retry, or a lock that is probably held
//	wait     acquireScript, which queues the claim; again after each message, and about once a second
//	renew    renewScript, for many locks at once
//	release  releaseScript, which deletes the key or offers it to the first live waiter
//
// Readers and slots have three scripts of their own. If the master has replicas, WAIT and INFO follow a
// take in the same pipeline, unless Options.Replicas is NoReplicaChecks.
//
// # Why there cannot be two holders
//
//  1. The key contains the whole name, so two names never share a key. The server runs one command or
//     script at a time.
//
//  2. A take writes the key only if it is missing, already has the claim's ID, or has the ID of an
//     abandoned claim. A reader or slot joins other holders only if their number exceeds neither its
//     own limit nor any of theirs.
//
//  3. Trust counts from when the granted request was written. Each grant and renewal gives the lock at
//     least its claim's TTL from a later moment. A request that arrives late never shortens it.
//
//  4. A renewal prolongs only a key with the claim's ID, or the claim's own entry among the holders. It
//     never creates one.
//
//  5. A release likewise frees only what has the claim's ID, or has expired. An offer is not a grant: the waiter must
//     take the lock with a request of its own.
//
//  6. A take without an answer may arrive after its claim's release. So that release leaves a
//     tombstone, which makes the late request do nothing, or makes its lock count as free. The release
//     is repeated until the request can no longer arrive.
//
//  7. A grant counts only once the transport's checks of the replicas have passed, and so does a renewal
//     with a longer TTL than before. With Options.Replicas, every renewal needs that many replicas too.
//
//  8. No take is sent to a server that was found to evict keys, unless Options.AllowEviction is set.
//
// # What that assumes
//
//   - The master keeps its data, and a new master has it. A restart without persistence, a flush, or the
//     promotion of a replica that was slow or away gives a lock a second holder. Step 7 makes that rare
//     in a failover, but cannot rule it out.
//   - The server's clock does not jump forward, and its rate is within 1 % of the client's.
//   - A request arrives within maxRequestDelay, or never.
//   - The transport keeps the rules at the top of internal/transport/transport.go.
//   - The engine keeps the rules in docs/internals/design.md. In particular, claims have distinct IDs
//     of one length, TTLs are whole milliseconds, and trust counts from Answer.From.
//
// # How tokens grow
//
// The script that takes an exclusive lock sets the counter to its value plus one, or to the server's time
// in microseconds if that is greater. The result is the token. Under one prefix, a lock always uses the
// same counter.
//
// After a loss of data the time takes the counter's place. So tokens then grow only if the server's
// clock is not behind the last token, which is why their level is [lock.FencingVolatile].
//
// # What to read next
//
// These files have the functions that the steps above rest on:
//
//	../internal/stores/redisconn/keys.go  1        Keyspace.Keys
//	acquire.go                            2, 3, 8  acquireScript, exchange.setRequest, store.handleAcquire, store.rejectAcquires
//	scripts_shared.go                     2-5      acquireSharedScript, renewSharedScript, releaseSharedScript
//	renew.go                              3, 4     renewScript, store.renewExclusive, handleRenewal
//	release.go                            5, 6     releaseScript, voiding, store.handleRelease
//	scripts_slots.go                      2
//	scripts.go                            5        queueFunctions
//	replicas.go                           7        store.send, isChecked, verdict.of
//	token.go                                       counters.key
//	internal/transport/transport.go       7, 8     Client.Send, Client.Refusal
//	internal/replicas/doc.go              7
//
// store.go calls them. While a Cluster moves a hash slot, keys.go repeats a take as a plain SET.
