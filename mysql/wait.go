package mysql

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Waiters poll, so a client that asks again right after its own release would nearly always
// win. To prevent that, a waiter reserves the next turn with a second named lock, and other
// waiters leave a free lock to it. Mutual exclusion does not depend on reservations.

const (
	reservationSuffix = "/next"
	// maxYields is how many times in a row a waiter leaves a free lock to the owner of the
	// reservation, which may be stopped or cut off.
	maxYields = 3
)

// The values of a waiter's expression, besides 0 for held and 1 for granted.
const (
	valueReserved = 2 // the lock is held, and this session has the next turn
	valueYielded  = 3 // the lock is free, and another session has the next turn
)

// waiter is a session's record of the claim that waits for a name.
type waiter struct {
	id       string         // "" once the claim no longer waits
	polled   driver.Instant // when the server last refused it
	reserved bool           // the session may have the reservation
	yields   int
	pause    time.Duration // between polls while it has the reservation
}

// getLock returns the expression that takes a named lock, unless the connection has it:
// each GET_LOCK would need its own RELEASE_LOCK.
func getLock(name string) string {
	return "IF(IS_USED_LOCK('" + name + "') = CONNECTION_ID(), 1, GET_LOCK('" + name + "', 0))"
}

// waiterExpression returns the expression for the Take of a claim that will wait. Its first
// request reserves nothing, or two busy clients would take all turns. s.mu is held.
func (s *session) waiterExpression(r request) string {
	take, next := getLock(r.name), r.name+reservationSuffix
	if w := s.waiters[r.name]; w != nil && w.id == r.id {
		if w.yields >= maxYields {
			return take
		}
		w.reserved = true
		take = fmt.Sprintf("IF(%s, 1, IF(%s, %d, 0))", take, getLock(next), valueReserved)
	}
	return fmt.Sprintf("IF(IS_USED_LOCK('%s') <> CONNECTION_ID(), IFNULL(IS_USED_LOCK('%s') = CONNECTION_ID(), %d), %s)", next, r.name, valueYielded, take)
}

// waiterAnswer records that the server has refused a claim that will wait. s.mu is held.
func (s *session) waiterAnswer(r request, value int64) driver.Answer {
	w := s.waiters[r.name]
	if w == nil || w.id != r.id {
		w = &waiter{id: r.id, reserved: w != nil && w.reserved}
		s.waiters[r.name] = w
	}
	w.polled = driver.Now()
	if w.yields++; value != valueYielded {
		w.yields = 0
	}
	if value != valueReserved {
		return driver.Answer{State: driver.Queued, Again: pollPause()}
	}
	w.pause = min(max(2*w.pause, 4*time.Millisecond), lookEach) // the lock stays unused until it asks
	return driver.Answer{State: driver.Queued, Again: w.pause}
}

func pollPause() time.Duration { return lookEach/2 + rand.N(lookEach) }

// stopWaiting has the claim's reservation released, if it has one. s.mu is held.
func (s *session) stopWaiting(r request) {
	if w := s.waiters[r.name]; w != nil && w.id == r.id {
		w.id = ""
		select {
		case s.unreserve <- struct{}{}:
		default:
		}
	}
}

// releaseReservations forgets the claims that no longer poll on this session. The caller has
// the turn.
func (s *session) releaseReservations() {
	var releases []string
	s.mu.Lock()
	now := driver.Now()
	for name, w := range s.waiters {
		if len(releases) < batchSize && (w.id == "" || now.Sub(w.polled) > late) {
			delete(s.waiters, name)
			if w.reserved {
				releases = append(releases, "RELEASE_LOCK('"+name+reservationSuffix+"')")
			}
		}
	}
	s.mu.Unlock()
	if len(releases) == 0 {
		return
	}
	if _, _, err := s.query(releases...); err != nil {
		s.leave() // the reservations end with the connection
	} else if len(releases) == batchSize {
		s.releaseReservations()
	}
}
