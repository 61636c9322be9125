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
	ttl             time.Duration // the longest of theirs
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
		locks, application, _ := strings.Cut(row, "|")
		var livenessKeys []int64
		for pair := range strings.FieldsSeq(pairs) {
			if livenessKey, err := strconv.ParseInt(pair, 10, 64); err == nil && isLivenessKey(database, livenessKey) {
				livenessKeys, t.alive[livenessKey] = append(livenessKeys, livenessKey), true
			}
		}
		for entry := range strings.FieldsSeq(locks) {
			key, _ := strconv.ParseInt(entry[1:], 10, 64)
			state := t.locks[key]
			if mode := entry[0]; mode == 'W' {
				state.awaited = true
			} else {
				state.held, state.exclusive = true, state.exclusive || mode == 'E'
				state.livenessKeys, state.ttl = append(state.livenessKeys, livenessKeys...), max(state.ttl, ttlOfApplication(application))
			}
			t.locks[key] = state
		}
	}
	return t
}

// holderHistory is what a waiter has seen of a lock's holders. It tells a release from the end of
// a session, which both free the lock.
type holderHistory struct {
	began        driver.Instant // when the wait began
	looked       bool
	livenessKeys []int64        // of the holders at the last look
	ended        driver.Instant // when one of their sessions was found to have ended
	shared       bool           // they were readers
	rivals       bool           // others block for the lock without taking the queue's lock

	holder    int64          // the liveness key of the last known holder
	overtaken int            // how often that has changed
	handOff   driver.Instant // when it last changed, or the waiter became first in line
	free      driver.Instant // since when the lock has always been seen free
}

// update records a new look at the lock. A writer that has got the lock since has observed
// the lock delay itself. So has a reader that followed a writer, if it was queued before us.
func (h *holderHistory) update(t lockTable, key int64, behind bool) lockState {
	state := t.locks[key]
	// A session that is ending has lost its liveness key, but may still have the lock.
	succeeded := len(state.livenessKeys) > 0 && (state.exclusive || behind && !h.shared)
	if h.anyEnded(t) && !succeeded {
		h.ended = driver.Now()
	}
	if len(state.livenessKeys) > 0 && !slices.Contains(state.livenessKeys, h.holder) {
		if h.holder != 0 {
			h.overtaken, h.handOff = h.overtaken+1, driver.Now()
		}
		h.holder = state.livenessKeys[0]
	}
	if state.held {
		h.free = driver.Instant{}
	} else if h.free.IsZero() {
		h.free = driver.Now()
	}
	h.looked, h.livenessKeys, h.shared, h.rivals = true, state.livenessKeys, !state.exclusive, state.awaited
	return state
}

// anyEnded reports whether the session of one of the last holders has ended.
func (h *holderHistory) anyEnded(t lockTable) bool {
	return slices.ContainsFunc(h.livenessKeys, func(livenessKey int64) bool { return !t.alive[livenessKey] })
}

// isStalled reports whether the first in line leaves a free lock unused, so that others may pass it.
// If it polls and was stopped, its session lasts for the whole TTL.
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
