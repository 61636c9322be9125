package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// session is one of the Locker's connections, with its locks. One statement is under way
// at a time, and its result is known before the next is sent.
type session struct {
	poolEntry
	st       *store
	ttl      time.Duration
	can      ability
	pid      string // the server's process id
	server   string // see serverID
	writable string // an SQL condition, or empty: see requireWritable
	maxRoom  int    // the most room that it keeps for longer than roomFor
	database string // the database's oid
	timeline string // of the server's log, in hexadecimal
	mark     string // the server's session is recognized by it: see markSetting
	sign     int64  // others see by it that the session exists: it holds the advisory lock of these two 31-bit numbers
	conn     *pgconn.PgConn
	wire     *wire
	front    *pgproto3.Frontend // replaces conn once the session is settled

	turn   chan struct{}   // a semaphore: one statement at a time
	ready  map[string]bool // under turn: statements that the server has prepared
	x      exchange        // under turn
	over   chan struct{}   // closed when the session ends
	buried chan struct{}   // closed when the server has freed all its locks

	mu        sync.Mutex
	confirmed driver.Instant  // when the last answered statement was sent
	queued    bool            // a waiter has the turn, and may have locks that are not in carried
	busy      bool            // a statement is under way
	ticks     int             // ticks of keep since it was sent, less those that it may take
	lasts     int             // the ticks that the next statement may take
	alone     bool            // the session has no locks but those of the statement under way, so both may be given up
	retired   bool            // it takes no new locks, since it was silent for too long
	abandoned bool            // it is left to expire
	room      int             // how many locks it may take before it checks the server's lock table again
	counted   driver.Instant  // when it last checked that
	carried   map[int64]*hold // the locks that it has or has asked for, by number: the server would grant them again. Readers of one lock are a chain
	riders    int             // the number of holds in carried
	why       error           // why it ended; nil while it lives
	gone      bool            // the server has freed all its locks
	ended     driver.Instant
}

// ability is what a server can do for locks.
type ability struct {
	clock   bool // idle_session_timeout ends sessions
	fencing driver.Fencing
}

// firstRoom is how many locks a new session may take before it checks the server's lock
// table.
const firstRoom = 4

// roomFor is how long a session relies on a check of the lock table. After that, others may
// have used the entries that it has freed.
const roomFor = 100 * time.Millisecond

// do takes and frees locks for claims, whose holds are on this session.
func (s *session) do(ctx context.Context, claims []*driver.Claim) {
	if s.dead() != nil {
		s.mourn(ctx, claims)
		return
	}
	full := s.makeRoom(ctx, claims)
	err := s.enter(ctx)
	if err == nil {
		if s.ask(claims, full) {
			s.writeLocks(s.x.holds)
			err = s.run(ctx, (*session).took)
		} else {
			s.leave()
		}
	}
	if s.dead() != nil {
		s.mourn(ctx, claims)
		return
	}
	var kept, held, replicated []*driver.Claim
	pinned := false
	for _, c := range claims {
		if c.Op == driver.Free && c.Keep > 0 {
			kept = append(kept, c)
			continue
		}
		h := c.Data.(*hold)
		if !pinned && c.Op == driver.Take && !c.Queue {
			pinned = true
			s.st.pool.join(s, 1) // no waiter may take the session before tellLeft
		}
		h.answer(c, err)
		switch {
		case c.State == driver.Granted && h.standby:
			replicated = append(replicated, c)
		case c.State == driver.Held && !c.Queue && c.Holder == "":
			held = append(held, c)
		}
	}
	if len(kept) > 0 { // a lock cannot have its own timeout, so these last until the session expires
		if s.renew(ctx, kept); s.dead() != nil {
			s.mourn(ctx, kept) // after Gone, Free is not called again
		}
		for _, c := range kept {
			c.Left = max(s.ttl-s.age(), time.Millisecond)
		}
	}
	if len(replicated) > 0 {
		s.st.standby.secure(ctx, replicated)
	}
	if len(held) > 0 {
		s.tellLeft(ctx, held)
	}
	if pinned {
		s.st.pool.leave(s)
	}
}

// ask collects the holds for the next statement, and reports whether there are any. If
// full is not nil no locks can be taken. The caller must have the turn.
func (s *session) ask(claims []*driver.Claim, full error) bool {
	holds := s.x.holds[:0]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.why != nil { // keep has ended it since enter
		return false
	}
	s.alone = true
	for _, op := range [...]driver.Op{driver.Free, driver.Take} { // in the order of the statement
		for _, c := range claims {
			if c.Op != op {
				continue
			}
			h := c.Data.(*hold)
			other := s.carried[h.key]
			joined := h.shared && other != nil && other.shared && other.has && !other.freeing
			switch h.err = nil; {
			case c.Op == driver.Free && (c.Keep > 0 || !h.has), c.Op == driver.Take && h.has:
				continue // an earlier free may already have unlocked it, and another claim may have the number now
			case c.Op == driver.Take && other != nil && !joined: // the server would grant it to the session again
				h.rival = other.owner
				continue
			case c.Op == driver.Take && full != nil:
				h.err = full
				continue
			}
			if h.asked = true; c.Op == driver.Free {
				h.free()
			} else {
				h.take(joined)
				s.carry(h)
			}
			holds = append(holds, h)
		}
	}
	s.alone = s.riders <= len(holds)
	s.x.holds = holds
	return len(holds) > 0
}

// writeLocks writes the statements that lock or unlock for holds, and sorts holds so that
// unlocking comes first.
func (s *session) writeLocks(holds []*hold) {
	slices.SortStableFunc(holds, func(a, b *hold) int { return int(a.deed) - int(b.deed) })
	s.x.holds = holds
	for len(holds) > 0 {
		do, n := holds[0].deed, 1
		for n < len(holds) && holds[n].deed == do {
			n++
		}
		s.x.addEach(holds[:n], func(h *hold) int64 { return h.key })
		if do > leaves {
			s.x.addEach(holds[:n], func(h *hold) int64 { return h.next })
		}
		if n == 1 {
			s.bind(acts[do].one)
		} else {
			s.bind(acts[do].many)
		}
		holds = holds[n:]
	}
}

// addEach adds a parameter: a number, or an array of numbers for several holds.
func (x *exchange) addEach(holds []*hold, number func(*hold) int64) {
	if len(holds) == 1 {
		x.add(strconv.AppendInt(x.text, number(holds[0]), 10))
		return
	}
	text := x.text
	text = append(text, '{')
	for i, h := range holds {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(text, number(h), 10)
	}
	x.add(append(text, '}'))
}

// makeRoom checks whether the server's lock table has room for the claims, if the session
// has used up its last share.
func (s *session) makeRoom(ctx context.Context, claims []*driver.Claim) error {
	n := 0
	for _, c := range claims {
		if c.Op == driver.Take {
			n++
		}
	}
	s.mu.Lock()
	if s.room > s.maxRoom && !isRecent(s.counted, roomFor) {
		s.room = s.maxRoom
	}
	enough := n == 0 || s.room >= n
	s.mu.Unlock()
	if enough {
		return nil
	}
	left, err := s.value(ctx, room, strconv.Itoa(n))
	if err != nil {
		return err
	}
	more, err := strconv.Atoi(left)
	if err != nil || more < n {
		return errors.Join(errFull, err)
	}
	s.mu.Lock()
	s.room, s.counted = more, driver.Now()
	s.mu.Unlock()
	return nil
}

// tellLeft sets Left for locks of other sessions: how long these outlive their holders.
func (s *session) tellLeft(ctx context.Context, claims []*driver.Claim) {
	keys := make([]int64, len(claims))
	for i, c := range claims {
		keys[i] = number(s.st.o.Prefix, c.Name)
	}
	table, _ := s.lookUp(ctx, keys) // it is only information for people
	for i, c := range claims {
		c.Left = table.locks[keys[i]].ttl
	}
}

// renew confirms the session, and answers for its locks.
func (s *session) renew(ctx context.Context, claims []*driver.Claim) {
	err := s.confirm(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		switch h := c.Data.(*hold); {
		case s.why != nil:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.why)}
		case err != nil:
			c.Answer = driver.Answer{Err: err}
		case !h.has:
			c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
		default:
			h.grant(c)
		}
	}
}

// confirm pings the server, which restarts the session's timeout.
func (s *session) confirm(ctx context.Context) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	s.alone = s.riders == 0
	s.mu.Unlock()
	s.write(ping, s.timeOut(), millis(s.ttl))
	return s.run(ctx, func(*session, error) {})
}

func (s *session) timeOut() string {
	if s.can.clock {
		return timeOut
	}
	return "interlock.none"
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
