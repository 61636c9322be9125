// Package zookeeper keeps locks in ZooKeeper 3.5 or newer, over github.com/go-zookeeper/zk,
// on one server or an ensemble. Its fencing tokens have the strongest level:
// [lock.FencingConsensus].
//
//	import _ "github.com/interlock-go/lock/zookeeper"
//
//	locker, err := lock.Open(ctx, "zookeeper://h1:2181,h2:2181,h3:2181")
//
// # How it works
//
// Each name has a node, and each acquisition an ephemeral child of that. The child that was
// created first holds the lock. Taking a free lock is one round trip. The token is the zxid
// that created the child. A Locker has a session for each TTL in use, with the TTL as its
// timeout. docs/backends/zookeeper.md says more.
//
// # How it waits
//
// A waiter watches the child before its own. So a release wakes only one waiter, in the
// order in which they came. A waiter that has died or was stopped delays those behind it by
// about 2 s.
//
// # What breaks it
//
// A lock can have two holders, and tokens can go backwards, only if ZooKeeper loses recent
// data: after its files were restored or removed. Then raise token_base above the highest
// token that the storage has seen.
//
// The servers' tickTime must not be longer than the option Tick says. The
// servers' wall clocks do not matter.
//
// If somebody deletes a holder's node, the next in the queue gets the lock. The holder
// learns of that from its next renewal, within a third of the TTL.
//
// # URL and options
//
//	zookeeper://user:password@h1:2181,h2:2181/prefix    port 2181 if none is named
//	zookeepers://…                                      the same over TLS
//
//	tick=2s           the servers' tickTime, or longer
//	acl=              open or creator: who may access the nodes; creator if there is a user
//	ca= cert= key=    PEM files, for zookeepers
//
// and those of every Locker: see [lock.Open]. The default prefix is /interlock; it is
// created if it does not exist. The TTL is from 6 ticks to the servers'
// maxSessionTimeout, by default from 12 s to 40 s, and cannot be changed while a lock is
// held. A Locker can use at most four different TTLs at a time.
//
// Without a URL, call [New]. It makes its own connections, and does not accept a zk.Conn:
// that reports its session's timeout and end only to the code that created it, and loses
// locks for reasons other than the servers'.
//
// # Rights
//
// A user is authenticated by digest. It needs all permissions on the prefix's node, or
// permission to create it.
package zookeeper
