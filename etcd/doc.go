// Package etcd keeps locks in etcd 3.4 or newer, over go.etcd.io/etcd/client/v3,
// on one server or a cluster. Its fencing tokens have the strongest level:
// [lock.FencingConsensus].
//
//	import _ "github.com/interlock-go/lock/etcd"
//
//	locker, err := lock.Open(ctx, "etcd://h1:2379,h2:2379,h3:2379")
//
// # How it works
//
// Each acquisition has a key in the queue of its name, and the first in the queue has the
// lock. Taking a free lock is one round trip. The token is the revision that created the
// key. A Locker has one lease for each TTL in use, which up to 256 of its locks share.
// docs/backends/etcd.md says more.
//
// # How it waits
//
// A waiter watches the key before its own. So a release wakes only one waiter, in the order
// in which they came. A waiter that dies or is cut off loses its place after 2 to 3 s,
// whatever its TTL.
//
// # What breaks it
//
// A lock can have two holders, and tokens can go backwards, only if etcd loses recent data:
// after a restore from a snapshot, or if most members lose their disks. Then raise
// token_base above the highest token that the storage has seen. The servers' clocks do not
// matter, but their rates do: holders trust a lock for 1 % of the TTL and 100 ms less.
//
// If somebody deletes a lock's key, the next in the queue gets the lock. The holder learns
// of that from its next renewal, within a third of the TTL.
//
// # URL and options
//
//	etcd://user:password@h1:2379,h2:2379/prefix    port 2379 if none is named
//	etcds://…                                      the same over TLS
//
//	ca= cert= key=    PEM files, for etcds: the servers' CA; the client's certificate and key
//	leading_slash=    true for keys that begin with /prefix/
//
// and those of every Locker: see [lock.Open]. The default prefix is interlock. The TTL is
// in whole seconds, from 2 s (or the shortest that the servers' election timeout allows) to
// 30 days, and cannot be changed while a lock is held. A Locker can use at most four
// different TTLs at a time.
//
// To use your own client, call [New].
//
// # Rights
//
// A user needs readwrite on the range of the prefix.
package etcd
