package record

import "slices"

// group is a part of the page.
type group struct {
	title     string
	scenarios []scenario
}

var groups = []group{
	{"Mutual exclusion", []scenario{
		{name: "paused", seen: "redisson/redisson#2665", what: "The holder is paused beyond its TTL. When does it notice the loss?", play: paused},
		{name: "silence", seen: "etcd-io/etcd#10811 kubernetes/kubernetes#23731", what: "The holder is partitioned. Does it notice before another acquires?", play: silence},
		{name: "late-write", seen: "apache/iceberg#5036", what: "A stale holder writes. Can storage reject it?", play: lateWrite},
		{name: "late-release", seen: "laravel/framework#26213", what: "A stale holder releases. Is its successor's lock kept?", play: lateRelease},
		{name: "long-work", what: "Work outlasts the TTL. Is the lock kept?", play: longWork},
		{name: "removed", seen: "sibson/redbeat#163 samuel/go-zookeeper#20", what: "The lock is deleted at the store. Does the holder notice?", play: removed},
		{name: "polled-removed", what: "The same, if the holder polls.", play: polled(removed)},
		{name: "reset", seen: "hashicorp/consul#912", what: "Connections are reset. Is the lock kept?", play: reset},
		{name: "expired-grant", seen: "mike-marcacci/node-redlock#369 etcd-io/etcd#9921", what: "A grant's reply arrives after the TTL. Does the call report success?", play: expiredGrant},
		{name: "two-goroutines", seen: "etcd-io/etcd#11364", what: "Two goroutines share a client. Does the second wait?", play: twoGoroutines},
		{name: "released-twice", seen: "go-redsync/redsync#125", what: "A holder releases twice. Is its successor's lock kept?", play: releasedTwice},
	}},
	{"Orphaned locks", []scenario{
		{name: "killed", seen: "madelson/DistributedLock#230", what: "The holder is killed. Is the lock freed?", play: killed},
		{name: "lost-answer", seen: "samuel/go-zookeeper#229", what: "A grant's reply is lost, and the caller gives up. Is the lock freed?", play: lostAnswer},
		{name: "late-answer", seen: "redisson/redisson#2714", what: "A grant arrives after the caller gave up. Is the lock freed?", play: lateAnswer},
		{name: "reset-answer", what: "A grant's reply is lost with its connection, while the caller waits. Is the lock returned or freed?", play: resetAnswer},
		{name: "timed-out-answer", what: "The same, after 6 s without replies.", play: timedOutAnswer},
		{name: "ended-ctx", seen: "google/trillian#3789", what: "Release gets a canceled context. Is the lock freed?", play: endedCtx},
		{name: "deferred-cancel", seen: "cilium/cilium#12619", what: "Acquire's context is canceled after the grant. Is the lock kept?", play: deferredCancel},
		{name: "gave-up", seen: "etcd-io/etcd#10111 zk-ruby/zk#49", what: "A waiter gives up. Can others still acquire?", play: gaveUp},
		{name: "dead-waiter", what: "A waiter is partitioned. Can others still acquire?", play: deadWaiter},
		{name: "closed", what: "A client closes without releasing. Is the lock freed?", play: closed},
		{name: "after-loss", seen: "hashicorp/consul#4902", what: "Can a client reacquire a lock that it lost?", play: afterLoss},
	}},
	{"Waiting", []scenario{
		{name: "frozen-server", seen: "redis/go-redis#2145 etcd-io/etcd#14631", what: "The server hangs. Does the call honor its deadline?", play: frozenServer},
		{name: "order", what: "Are six waiters served in FIFO order?", play: order},
		{name: "greedy", what: "One client reacquires in a loop. Does another starve, and how long does it wait?", play: greedy},
		{name: "hand-over", seen: "redisson/redisson#1763", what: "Time from a release to the waiter's grant", play: handOver},
		{name: "crowd", seen: "hashicorp/consul#7523", what: "Server load from ten waiters", play: crowd},
	}},
	{"Names and TTLs", []scenario{
		{name: "slash", seen: "etcd-io/etcd#6284", what: "`a/b` is held. Is `a` free?", play: slash},
		{name: "odd-names", seen: "rancher/rancher#1383", what: "Do names like `a//b`, `{}` and `ünï 🔒` work?", play: oddNames},
		{name: "long-name", seen: "ClosureTree/closure_tree#231", what: "Does a 1,000-byte name work?", play: longName},
		{name: "sub-second", seen: "hibiken/asynq#1162 etcd-io/etcd#11746", what: "Is a TTL of 900 ms honored?", play: subSecond},
	}},
	{"Server failures", []scenario{
		{name: "outage", seen: "mike-marcacci/node-redlock#51 dapr/dapr#6062", what: "Is an outage misreported as a held lock?", play: outage},
		{name: "password", what: "Is a wrong password misreported as a held lock?", play: password, on: onRedis},
		{name: "replica", seen: "StackExchange/StackExchange.Redis#2264", what: "Is a read-only replica misreported as a held lock?", play: replica, on: onRedis},
		{name: "full", seen: "mike-marcacci/node-redlock#11", what: "Does release work when memory is full?", play: full, on: onRedis},
		{name: "script-flush", seen: "leandromoreira/redlock-rb#27", what: "Does release work after `SCRIPT FLUSH`?", play: scriptFlush, on: onRedis},
		{name: "restart", seen: "go-redsync/redsync#149", what: "The server restarts empty. Does the holder notice before another acquires?", play: restart, on: onRedis},
		{name: "fail-over", what: "A failover loses the lock. Does the holder notice in time?", play: failOver, on: onRedis, picture: "A failover to a replica that lacks the lock"},
		{name: "polled-fail-over", what: "The same, if the holder polls.", play: polled(failOver), on: onRedis},
		{name: "clock", what: "The server's clock jumps a minute ahead. Does the holder notice in time?", play: clock, on: onRedis},
		{name: "eviction", what: "The server evicts keys. Is the lock kept?", play: eviction, on: onRedis},
	}},
	{"Redlock", []scenario{
		{name: "one-frozen", seen: "mike-marcacci/node-redlock#88", what: "One of three servers hangs. How fast is an acquisition?", play: oneFrozen, on: onRedlock},
		{name: "one-emptied", what: "One server of a two-of-three quorum restarts empty. Does the holder notice in time?", play: oneEmptied, on: onRedlock, with: withGuard},
		{name: "one-clock", what: "One clock in a two-of-three quorum jumps a minute. Does the holder notice in time?", play: oneClock, on: onRedlock, with: withGuard, picture: "Redlock, and the clock of one server jumps"},
		{name: "two-away", seen: "SPSCommerce/redlock-py#6", what: "Two of three servers are down. Is a lock granted?", play: twoAway, on: onRedlock},
	}},
	{"Stored data", []scenario{
		{name: "own-key", what: "An application key has the lock's name. Does locking work?", play: ownKey, on: onRedis},
		{name: "stray", what: "A foreign key is among the lock's entries. Does locking work?", play: stray, on: []*store{etcdStore, zkStore}},
		{name: "waiter-removed", what: "A waiter's entry is deleted. Do two clients then acquire?", play: waiterRemoved, on: []*store{etcdStore, zkStore}},
		{name: "remains", what: "What do twenty released locks leave behind?", play: remains, on: []*store{redisStore, redlockStore, etcdStore, zkStore}},
	}},
	{"Connections and poolers", []scenario{
		{name: "distant", what: "Does locking work with 50 ms of latency?", play: distant, on: onRedis, with: withDefaults},
		{name: "pooler", seen: "pgbouncer/pgbouncer#617", what: "PgBouncer pools by transaction. Do locks still exclude?", play: pooler, on: onPG},
		{name: "sessions", what: "Sessions needed for ten locks", play: sessions, on: onPG},
		{name: "vacuum", seen: "hexpm/hexpm#1835", what: "Does `CREATE INDEX CONCURRENTLY` finish while another client waits for the lock?", play: index, on: onPG, with: withQueue},
		{name: "databases", what: "Do clients of different databases exclude each other?", play: databases, on: onPG},
	}},
}

// scenarios are those of all groups.
var scenarios = func() (all []scenario) {
	for _, g := range groups {
		all = append(all, g.scenarios...)
	}
	return all
}()

var (
	onRedis   = []*store{redisStore}
	onRedlock = []*store{redlockStore}
	onPG      = []*store{pgStore}

	// Some libraries are played in some scenarios only.
	withDefaults = append(slices.Clone(redisStore.libraries), library{name: "rueidislock-defaults", label: "rueidislock with its defaults", open: openRueidislockDefaults, says: []string{"distant"}})
	withQueue    = append(slices.Clone(pgStore.libraries), library{name: "by-hand", label: "pg_advisory_lock", open: openAdvisory})

	withGuard = append([]library{ours("Redlock", ourURL("redlock", "?max_ttl=8s&node_timeout=300ms"))}, redlockStore.libraries[1:]...)
)
