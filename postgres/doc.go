// Package postgres keeps locks in PostgreSQL, as session-level advisory locks, over
// github.com/jackc/pgx/v5. Its user only needs to log in: no table, no extension.
//
//	import pglock "github.com/interlock-go/lock/postgres"
//
//	locker, err := pglock.New(ctx, pool, pglock.Options{})
//
// # How it works
//
// An advisory lock belongs to the session that took it, and ends with it. A Locker has its
// own sessions, which no other statement uses. The server ends a session that has been
// silent for the TTL (since PostgreSQL 14), and the Locker pings it. That makes a session a
// lease.
//
// With [lock.WithToken] a lock has a token: a position in the server's log, which is on disk
// when Acquire returns ([lock.FencingDurable]). docs/backends/postgres.md says more.
//
// # How it waits
//
// A waiter blocks in the server's own queue, on a session that has no locks. A Locker that
// only waits for one name has one connection; beyond [Options.MaxWaiters] names, waiters poll.
// The first in line keeps its place, so that readers cannot keep a writer out. The others
// queue again from time to time, so FIFO is not promised.
//
// # What breaks it
//
// Each primary has its own locks. So after a failover a lock can have a holder at the old
// primary and another at the new one, until the old sessions end. If the new primary did
// not have the whole log, tokens go backwards: then raise token_base. A standby, and
// PgBouncer in any mode but session, are refused.
//
// If the server's wall clock jumps forward, a holder that is stopped or cut off at that
// moment can have its lock at the same time as another.
//
// Each database has its own locks, even on the same server.
//
// The server identifies a lock by a 64-bit hash of the prefix and the name. Two names with
// the same hash exclude each other.
//
// # URL and options
//
//	postgres://user:password@h1:5432,h2:5432/database
//
//	lock_prefix=interlock     see Options.Prefix
//	lock_max_waiters=8        see Options.MaxWaiters; 0 for none
//	sslmode= sslrootcert= sslcert= sslkey= sslpassword= sslsni= sslnegotiation=
//	channel_binding= require_auth= connect_timeout=
//	application_name= target_session_attrs= passfile= service= servicefile=
//	                          as libpq has them
//
// and those of every Locker: see [lock.Open]. The TTL is from 1 s to 24 h, and cannot be
// changed while a lock is held. A Locker can use at most four different TTLs at a time.
//
// # In a transaction
//
// For work in the same database, [InTx] takes a lock that belongs to the work's own
// transaction. The lock cannot end before the transaction does, so no token is needed.
package postgres
