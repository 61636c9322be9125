// Package operations runs every kind of maintenance on every set-up of package catalog, at
// default TTLs, and checks what an application sees. docs/internals/matrix.md has the resulting table.
//
//	make operations
//	scripts/operations -run Matrix/redis-sentinel/restart -v   # cells are SETUP/OPERATION[-VARIANT][@CONDITION]
//	scripts/operations -run Matrix//dns-outage                 # one operation on every set-up
//	scripts/operations -run Matrix/etcd -under tls,latency     # any cells under any conditions
//	go test ./test/system/operations -run Declarations                # names forgotten cells; needs no server
//
// # Failover schedules
//
// TestFailoverSchedules_Long plays seeded faults on Redis with Sentinels and on a Cluster, such as a
// failover while a replica syncs, a slow promotion, or silent Sentinels. It reports the names with two
// holders, the failed calls, the lost releases and the seconds without a grant.
//
//	scripts/operations -run FailoverSchedules -v -seed 7 -schedules 3
//	scripts/operations -run FailoverSchedules/sentinel -fault 'slow promotion' -schedules 2
//
// A second holder or a lost release fails the test, unless Redis has promoted a server that was not
// replicating. The evidence for that is a key that the test wrote before the failover, and that the new
// master lacks. In three further schedules every call must succeed within 1 s: while replicas restart,
// while a replica of another shard is down, and beside a replica that cannot log in.
//
// bin/operations/schedules has each schedule's steps, merged with the logs of its servers and Lockers.
//
// # A cell
//
// Each cell is a process of its own, with servers of its own. An application runs in it:
//
//   - A holder has an exclusive lock, a fenced one, a shared one and both slots of a semaphore,
//     as far as the store has them. After a loss it acquires the lock again.
//   - A rival tries those names every second, and takes turns with the holder on another.
//   - The holder leads an election, and a standby waits in leader.Run.
//   - The rival follows that election with leader.Watch. Both run a job once a second with package once.
//   - The holder and the rival divide three names with leader.Spread.
//   - One Locker is idle. Another has recorded a success and detached a lock, and is closed.
//
// Then the action does its work on the servers. When it has returned, the store must serve again,
// and the cell asserts:
//
//   - No lock had too many holders, tokens grew, and no held lock was lost.
//   - No call returned ErrRefused. The standby lives, and takes over.
//   - The follower knows the new leader, and never saw none while the first one led.
//   - Spread gave up no name, which would count as a lost lock. Then a third process joins, one name
//     moves, and each has one. Where Refused is declared, it replaces the others and gets all names.
//   - The record is there, no period ran again after its success, and new periods run.
//   - The detached lock kept the rival out, and a new Locker resumes it with its token and releases it.
//     On Redlock it lasts only for max_ttl, so a longer action may end with ErrLost instead.
//   - The running Lockers, the idle one and a one-shot "interlock run" get new locks.
//   - After Close no goroutine, connection or entry at the store is left.
//   - Nothing printed the password.
//
// Where a fault touches only one name, holder, shard or replica, the action is Timed and calls Cell.BesideOrders.
// Ten orders of several articles then arrive each second, and 95 % of those that the fault does not
// touch must get their locks within 2 s.
//
// A cell runs once more, alone, if its only problems are lost or late locks and the machine stalled
// for 2 s meanwhile. The summary names it, and its log has both runs. Two holders, falling tokens
// and every other problem fail at once.
//
// # Declarations
//
// Each family of stores has a file, whose init function declares its actions, its exceptions, and
// the operations that its set-ups cannot have:
//
//	func init() {
//		define(Action{
//			Operation: Switchover, Variant: "read-only", On: named("postgres", "postgres-table*"),
//			Takes: 20 * time.Second,
//			Do: func(c *Cell) {
//				promoteStandby(c, c.Store.Admin)
//				c.AwaitRenewals()
//				c.CheckNewLocks()
//			},
//		})
//		except(Exception{
//			On: named("postgres"), In: []Operation{Restart, Switchover},
//			Outcome: LocksLost, Because: "An advisory lock ends with its connection.",
//		})
//		lacks(onPage("postgres"), "Postgres has no shards.", Resharding)
//	}
//
// generic_test.go has actions for Restart, SilentMember and the operations on the network, on
// all set-ups with servers. Of two declarations for one cell, the one that selects fewer set-ups
// counts, so a family can replace an action or declare it lacking. Another Variant adds a cell.
//
// An exception is an assertion too: its cell fails if the outcome does not occur. Declare one only
// if the nature of the store forbids the usual outcome.
//
// A Condition, such as required TLS, combines with any operation. pairs_test.go chooses the cells that
// run again under conditions. They expect the same as without, unless an Exception names the
// condition in its field Under.
//
// Actions use only API that the last release has, so that RELEASE=commit can run them on it.
package operations
