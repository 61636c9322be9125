// Package replicas decides whether a write at a Redis master counts, given that a replica may take over.
//
// A failover gives a lock a second holder if the new master lacks it. Replication is asynchronous, so
// that happens when a master crashes just after a grant, and when it grants after it was replaced,
// which lasts for seconds under Sentinels. A write therefore counts only after these checks.
//
//  1. WAIT follows the write in its pipeline, for all responsive replicas: each may be the next
//     master. The write is repeated while one stalls. A replica that keeps confirming late is left
//     out for a while, or it would slow or stop all locks (wait.go).
//
//  2. INFO follows WAIT, and shows whether those were the right replicas. If not, the write is
//     repeated. That also finds a master that resumes after a freeze, and answers before it reads
//     that it was replaced. A replica that INFO hides is waited for all the same (info.go).
//
//  3. A replica that takes over first leaves its master. So if INFO lacks a replica, by its address,
//     the store asks what has become of it. It also asks if it is new or was idle, since it may never
//     have seen that replica. It asks after the INFO, so the answer covers the write (master.go).
//
//  4. Sentinels know: one flags a replica before it promotes it, and keeps the flag until it names the
//     new master. Only that Sentinel has the flag, so all are asked (sentinels.go). A Cluster lists
//     the replicas (cluster.go). Where that leaves a doubt, the replica itself is asked (probe.go).
//     A user's client hides its Sentinels, so there only the replica can be asked (unlisted.go).
//
//  5. Writes pause while there is a suspect. The evidence limits the pause, and later silence does
//     not shorten it (suspect.go):
//
//     a Sentinel is promoting it                          until 30 s after it has last said so
//     it says that it has replaced the master             30 s
//     it is silent, and no Sentinel answers               30 s
//     it is silent, or has just lost its link             3 s
//     it is down, is starting, or has long been detached  no pause
//
//  6. A release does not wait for these checks. It is confirmed by any later write that counts on the
//     same master. Without one it is sent again, as a checked write.
//
// A master without replicas gets an INFO once a second, and nothing else. A client for one address
// would not find a new master, so it skips 3 to 6.
//
// A replica with priority 0 is waited for like any other: WAIT cannot name replicas, and a planned
// move raises the priority just before the failover.
//
// Locks go on without a replica that is slow or gone. If that one is promoted later, they have a second
// holder, which a client could prevent only by stopping locks. So the store declares no fault survived.
package replicas
