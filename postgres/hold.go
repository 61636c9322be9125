package postgres

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// hold is a claim's lock on a session, or its request for one. The server knows only
// sessions, so hold records which claim has a lock, and makes sure that only this claim
// unlocks it, and once.
type hold struct {
	s      *session
	key    int64 // the number of the lock
	next   int64 // the number of the queue's lock; key for a claim that ignores the queue
	shared bool
	owner  string
	fenced bool
	waited bool // a waiter got it, so others are likely to be queued
	lost   func(error)

	// The rest is under s.mu.

	asked   bool // a statement for it is unanswered; if the session has ended, it stays so
	deed    deed // what that statement does
	freeing bool // that statement unlocks
	has     bool
	beside  *hold // another reader on the session
	left    bool  // the claim has given it up: if a late answer brings the lock, it is unlocked at once
	out     bool  // the session no longer counts it
	token   int64
	standby bool   // the synchronous standby may not have the token yet
	rival   string // the holder's owner, if the holder is on this session
	err     error  // why the last statement failed
}

func newHold(s *session, c *driver.Claim) *hold {
	key := number(s.st.o.Prefix, c.Name)
	next := key
	shared := c.Others > 0
	if c.Queue || shared { // readers that ignore the queue could keep a waiting writer out for ever
		next = queueOf(key)
	}
	return &hold{s: s, key: key, next: next, shared: shared, owner: c.Owner, fenced: c.Fenced, lost: c.Lost}
}

// isKnown reports whether the session has the claim's lock, or may have it and will not
// answer. Otherwise it separates the claim from the session: if a statement under way
// still brings the lock, that is unlocked at once. h may be nil.
func (h *hold) isKnown(c *driver.Claim) bool {
	c.Answer = driver.Answer{State: driver.Gone}
	if h == nil {
		return false
	}
	h.s.mu.Lock()
	known, asked := h.has || h.asked && h.s.why != nil, h.asked
	h.left = h.left || !known
	h.s.mu.Unlock()
	switch {
	case known:
		return true
	case asked:
		c.Answer = driver.Answer{Err: errUnanswered}
	default:
		h.leave()
	}
	if c.Op == driver.Take {
		c.Data = nil
	}
	return false
}

// leave records that nothing of the claim is left on the session.
func (h *hold) leave() {
	h.s.mu.Lock()
	out := h.out
	h.out = true
	h.s.mu.Unlock()
	if !out {
		h.s.st.pool.leave(h.s)
	}
}

// answer sets the claim's answer after a call. err is the error of the call, if any.
func (h *hold) answer(c *driver.Claim, err error) {
	s := h.s
	s.mu.Lock()
	switch {
	case s.why != nil && (h.has || h.asked), h.asked, h.has && c.Op == driver.Free:
		c.Answer = driver.Answer{Err: err}
		if err == nil {
			c.Err = fmt.Errorf("%w: %w", driver.ErrUnavailable, s.why)
		}
	case h.has:
		h.grant(c)
	case c.Op == driver.Free, h.err != nil: // h.err may be from a late answer
		c.Answer = driver.Answer{State: driver.Gone, Err: h.err}
	case err != nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
	default:
		c.Answer = driver.Answer{State: driver.Held, Holder: h.rival}
	}
	s.mu.Unlock()
	if c.State == driver.Gone || c.State == driver.Held {
		h.leave()
		if c.Op == driver.Take {
			c.Data = nil
		}
	}
}

// grant sets the answer for a claim that has its lock. s.mu is held.
func (h *hold) grant(c *driver.Claim) {
	c.Answer = driver.Answer{State: driver.Granted, Token: h.token, From: h.s.confirmed}
}

// took handles the answer to a statement that locks or unlocks. The caller must have the
// session's turn.
func (s *session) took(err error) {
	holds, rows := s.x.holds, s.x.rows
	if err == nil && len(rows) != len(holds) {
		err = fmt.Errorf("the server answered with %d rows, not %d", len(rows), len(holds))
	}
	var free, left []*hold
	var passedOn *hold
	s.mu.Lock()
	for i, h := range holds {
		freed, stays := h.freeing, true
		h.asked, h.freeing = false, false
		switch {
		case err != nil: // it is not known which parts were carried out
			stays = false
			if h.err = err; freed {
				h.err = nil
			}
		case freed:
			if h.err = nil; rows[i] == "f" {
				h.err = driver.ErrTaken
			}
			if rows[i] == passed {
				passedOn = h
			}
			s.drop(h)
		case rows[i] == "f":
			s.drop(h)
		default:
			h.has = true
			h.token, h.standby, h.err = token(rows[i])
			stays = h.err == nil && !h.left
		}
		if !stays {
			h.free()
			free = append(free, h)
		}
		if h.left {
			left = append(left, h)
		}
	}
	s.mu.Unlock()
	if passedOn != nil {
		s.st.waiters.recordPassed(passedOn.key)
	}
	if len(free) > 0 {
		s.writeLocks(free)
		if err := s.exec(); err != nil {
			s.stop(err, false)
			return
		}
		s.mu.Lock()
		for _, h := range free {
			s.drop(h)
		}
		s.mu.Unlock()
	}
	for _, h := range left {
		h.leave()
	}
	clear(holds)
}

// take and free set what the next statement does for the hold. s.mu is held.
func (h *hold) take(joined bool) {
	switch {
	case joined:
		h.deed = joins
	case h.shared:
		h.deed = triesShared
	case h.fenced:
		h.deed = fences
	default:
		h.deed = tries
	}
}

func (h *hold) free() {
	h.freeing, h.deed = true, unlocks
	if !h.shared {
		if h.waited {
			h.deed = passes
		}
		return
	}
	h.deed = unlocksShared
	for other := h.s.carried[h.key]; other != nil; other = other.beside {
		if other.has && !other.freeing {
			h.deed = leaves
		}
	}
}

// carry records that the session has a lock or has asked for it. s.mu is held.
func (s *session) carry(h *hold) {
	if h.beside = s.carried[h.key]; h.beside == nil {
		s.room--
	}
	s.carried[h.key] = h
	s.riders++
}

// drop records that the session does not have a lock. s.mu is held.
func (s *session) drop(h *hold) {
	h.has = false
	first := s.carried[h.key]
	for at := &first; *at != nil; at = &(*at).beside {
		if *at != h {
			continue
		}
		s.riders--
		if *at = h.beside; first != nil {
			s.carried[h.key] = first
		} else {
			delete(s.carried, h.key)
			s.room++
		}
		return
	}
}

// token reads the answer of a statement that took a lock: "t", or with a token the
// position in the server's log, such as "16/B374D848", and whether a synchronous standby
// must have it.
func token(answer string) (token int64, standby bool, err error) {
	if answer == "t" {
		return 0, false, nil
	}
	lsn, more, _ := strings.Cut(answer, " ")
	high, low, ok := strings.Cut(lsn, "/")
	h, err1 := strconv.ParseUint(high, 16, 31)
	l, err2 := strconv.ParseUint(low, 16, 32)
	if err := errors.Join(err1, err2); !ok || err != nil || h|l == 0 {
		return 0, false, fmt.Errorf("the server's position in its log is %q", lsn)
	}
	return int64(h<<32 | l), more != "", nil
}
