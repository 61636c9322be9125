package postgres

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// lockDelay is how long a waiter leaves a lock unused after its holder's session has ended.
// The server frees the lock at once, but the holder may learn of that only from its next ping.
const lockDelay = pgsession.LossDetection

// holderHistory is what a waiter has seen of a lock's holders. It distinguishes a release from the
// end of a holder's session. Both free the lock, but only the latter requires the lock delay.
type holderHistory struct {
	began        driver.Instant // when the wait began
	looked       bool           // there has been a lookup
	livenessKeys []int64        // of the holders at the last lookup
	ended        driver.Instant // when a holder's session was found to have ended
	shared       bool           // the last lookup found no exclusive holder
	rivals       bool           // other sessions block for the lock without taking the queue lock

	holder    int64          // the liveness key of the last known holder
	overtaken int            // how often the holder has changed
	handOff   driver.Instant // when the holder last changed, or the waiter became first in line
	free      driver.Instant // since when every lookup has found the lock free
}

// update records a new lookup of the lock. If the session of a previous holder has ended, it starts
// the lock delay, unless a new holder has already observed that delay. A writer counts as such a
// holder. So does a reader that followed a writer, if this waiter was queued behind that reader.
func (h *holderHistory) update(t lockTable, key int64, behind bool) lockState {
	state := t.locks[key]
	// A session that is closing has lost its liveness key, but may still hold the lock.
	hasLiveHolder := len(state.livenessKeys) > 0
	followedWriter := behind && !h.shared
	holderHasWaited := state.exclusive || followedWriter
	delayObserved := hasLiveHolder && holderHasWaited
	if h.anyEnded(t) && !delayObserved {
		h.ended = driver.Now()
	}
	if hasLiveHolder && !slices.Contains(state.livenessKeys, h.holder) {
		if h.holder != 0 {
			h.overtaken++
			h.handOff = driver.Now()
		}
		h.holder = state.livenessKeys[0]
	}
	if state.held {
		h.free = driver.Instant{}
	} else if h.free.IsZero() {
		h.free = driver.Now()
	}
	h.looked = true
	h.livenessKeys = state.livenessKeys
	h.shared = !state.exclusive
	h.rivals = state.awaited
	return state
}

// anyEnded reports whether the session of one of the last holders has ended.
func (h *holderHistory) anyEnded(t lockTable) bool {
	return slices.ContainsFunc(h.livenessKeys, func(livenessKey int64) bool { return !t.alive[livenessKey] })
}

// isStalled reports whether the first in line has left a free lock unused for waiterTimeout, so that
// other waiters may overtake it. A polling waiter whose process is stopped would otherwise block the
// queue for its whole TTL.
func (h *holderHistory) isStalled() bool { return !h.free.IsZero() && !isRecent(h.free, waiterTimeout) }

func (h *holderHistory) sinceHandOff() time.Duration {
	if h.handOff.IsZero() {
		return driver.Now().Sub(h.began)
	}
	return driver.Now().Sub(h.handOff)
}

// delay returns the rest of the lock delay.
func (h *holderHistory) delay() time.Duration {
	if h.ended.IsZero() {
		return 0
	}
	return max(lockDelay-driver.Now().Sub(h.ended), 0)
}

// sleepLockDelay returns an expression that sleeps for the lock delay if the session of one
// of the liveness keys has ended, and else for rest milliseconds.
func sleepLockDelay(livenessKeys, rest string) string {
	return "pg_sleep(CASE WHEN " + anyEnded(livenessKeys) + " THEN " + millis(lockDelay) + " ELSE " + rest + "::int END / 1000::float8)"
}

// anyEnded returns a condition that is true if one of the liveness keys can be locked, which means
// that its session has ended.
func anyEnded(livenessKeys string) string {
	return "EXISTS (SELECT FROM unnest(" + livenessKeys + "::bigint[]) AS sign WHERE pg_try_advisory_xact_lock_shared((sign >> 31)::int, (sign & 2147483647)::int))"
}

// newLivenessKey returns the key of a lock that a session holds for as long as it exists. The server
// frees the locks of a closing session in the order of its lock table's 16 partitions. The liveness key
// is in the first partition, so a waiter that acquires any other lock of that session can see that the
// session has ended.
func newLivenessKey(database string) int64 {
	for {
		if livenessKey := rand.Int64N(1 << 62); isLivenessKey(database, livenessKey) {
			return livenessKey
		}
	}
}

// isLivenessKey tells liveness keys from the two-number locks of other programs, whose numbers are rarely
// both large. A mistake costs one needless lock delay.
func isLivenessKey(database string, livenessKey int64) bool {
	oid, _ := strconv.ParseUint(database, 10, 32)
	key1, key2 := uint32(livenessKey>>31), uint32(livenessKey&(1<<31-1))
	return min(key1, key2) >= 1<<10 && freedFirst(uint32(oid), key1, key2, 2)
}

// freedFirst reports whether an advisory lock is in the first partition on every server version. arity
// is 1 for a bigint key and 2 for a pair. The hash includes the lock tag type, which is 9 before
// PostgreSQL 14 and 10 since.
func freedFirst(database, key1, key2, arity uint32) bool {
	const userLockMethod = 2
	inFirstPartition := func(tagType uint32) bool {
		return hashOf([4]uint32{database, key1, key2, arity | tagType<<16 | userLockMethod<<24})%16 == 0
	}
	return inFirstPartition(9) && inFirstPartition(10)
}

// hashOf returns the server's hash of 16 bytes (hash_bytes, which is Jenkins' lookup3).
func hashOf(k [4]uint32) uint32 {
	rot := bits.RotateLeft32
	a := uint32(0x9e3779b9 + 16 + 3923095)
	b, c := a+k[1], a+k[2]
	a += k[0]

	a, c = a-c^rot(c, 4), c+b
	b, a = b-a^rot(a, 6), a+c
	c, b = c-b^rot(b, 8), b+a
	a, c = a-c^rot(c, 16), c+b
	b, a = b-a^rot(a, 19), a+c
	c, b = c-b^rot(b, 4), b+a

	a += k[3]

	c = (c ^ b) - rot(b, 14)
	a = (a ^ c) - rot(c, 11)
	b = (b ^ a) - rot(a, 25)
	c = (c ^ b) - rot(b, 16)
	a = (a ^ c) - rot(c, 4)
	b = (b ^ a) - rot(a, 14)
	return (c ^ b) - rot(b, 24)
}
