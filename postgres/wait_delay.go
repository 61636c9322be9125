package postgres

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// lockDelay is how long a waiter leaves a lock unused after its holder's session has ended.
// The server frees the lock at once, but the holder may learn of that only from its next ping.
const lockDelay = lossDetectionTicks * maxTick

// lockTable is a consistent view of some advisory locks at the server.
type lockTable struct {
	locks map[int64]lockState
	alive map[int64]bool // the liveness keys of all sessions of Lockers
}

type lockState struct {
	held, exclusive bool
	awaited         bool          // a session blocks for the lock itself
	livenessKeys    []int64       // of the holders that are Lockers
	ttl             time.Duration // the longest TTL of those holders
	heldFor         time.Duration // of the oldest holder that shows a stamp
}

// granted returns when the lock was granted, or the zero time if that is not known. state is new.
func (state lockState) granted() time.Time {
	if state.heldFor == 0 {
		return time.Time{}
	}
	return time.Now().Add(-state.heldFor)
}

// lookUp reads the state of locks. For this the server scans its whole lock table.
func (s *session) lookUp(ctx context.Context, keys []int64) (lockTable, error) {
	rows, err := s.rows(ctx, holders, array(keys...))
	if err != nil {
		return lockTable{}, err
	}
	return parseLockTable(rows), nil
}

// parseLockTable parses the rows of [holders].
func parseLockTable(rows []string) lockTable {
	t := lockTable{locks: make(map[int64]lockState), alive: make(map[int64]bool)}
	for _, row := range rows {
		database, row, _ := strings.Cut(row, "|")
		pairs, row, _ := strings.Cut(row, "|")
		locks, row, _ := strings.Cut(row, "|")
		stampList, application, _ := strings.Cut(row, "|")
		var stamps []int64
		for text := range strings.FieldsSeq(stampList) {
			n, _ := strconv.ParseInt(text, 10, 64)
			stamps = append(stamps, n)
		}
		var livenessKeys []int64
		for pair := range strings.FieldsSeq(pairs) {
			if livenessKey, err := strconv.ParseInt(pair, 10, 64); err == nil && isLivenessKey(database, livenessKey) {
				livenessKeys = append(livenessKeys, livenessKey)
				t.alive[livenessKey] = true
			}
		}
		for entry := range strings.FieldsSeq(locks) {
			key, _ := strconv.ParseInt(entry[1:], 10, 64)
			state := t.locks[key]
			if mode := entry[0]; mode == 'W' {
				state.awaited = true
			} else {
				state.held = true
				state.exclusive = state.exclusive || mode == 'E'
				state.livenessKeys = append(state.livenessKeys, livenessKeys...)
				state.ttl = max(state.ttl, ttlOfApplication(application))
				state.heldFor = max(state.heldFor, stampedHeldFor(key, stamps))
			}
			t.locks[key] = state
		}
	}
	return t
}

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
