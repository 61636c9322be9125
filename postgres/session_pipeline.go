package postgres

import (
	"context"
	"slices"
	"sync"

	"github.com/interlock-go/lock/driver"
)

// Calls are pipelined: one may be sent while the session's turn belongs to another that waits for
// its answer. Each is a transaction of its own. The server answers in order, so the turn passes from
// each call to the one behind it, and is free only when all are answered.
//
// A call is not sent behind one that has any of its locks, since its statements depend on that
// answer. Nor is it sent behind a pooler, which may take the first answer for the last.

const (
	// maxCalls is how many calls the engine may have under way to a distant server.
	maxCalls = 16
	// maxPipelined limits the bytes of the calls under way. They must fit into the socket's
	// buffer, because a write cannot be cancelled.
	maxPipelined = 32 << 10
	// callSize and claimSize estimate the bytes of a call without its parameters, and of those for a claim.
	callSize, claimSize = 256, 48
)

// pipeline has the calls that were sent behind the one with the turn.
type pipeline struct {
	gate chan struct{} // a semaphore for callers on their way to the turn, so that later calls do not starve them

	mu     sync.Mutex  // is locked before session.mu; while open, it also guards writes to the connection
	open   bool        // a call may be sent behind the last
	behind []*exchange // in the order in which they get the turn
}

// submit is enter, write and run for statements that do not block, but sends them at once if it can.
// claims are those whose locks they change, and size is the bytes of their parameters. write returns
// false if there is nothing to send.
func (s *session) submit(ctx context.Context, claims []*driver.Claim, size int, write func() bool, onResult func(*session, error)) error {
	p := &s.pipeline
	if err := s.await(ctx, p.gate); err != nil {
		return err
	}
	if x, done := s.sendBehind(claims, size, write); done {
		<-p.gate
		if x == nil {
			return nil
		}
		return s.readInTurn(ctx, x, onResult)
	}
	if err := s.takeTurn(ctx); err != nil {
		<-p.gate
		return err
	}
	if !write() {
		s.leave()
		<-p.gate
		return nil
	}
	err := s.send()
	p.mu.Lock()
	p.open, s.out.size = err == nil && s.mayBeFollowed(), size
	p.mu.Unlock()
	<-p.gate
	return s.read(ctx, err, onResult)
}

// sendBehind returns false if the call must wait for the turn, and nil if it had nothing to send.
func (s *session) sendBehind(claims []*driver.Claim, size int, write func() bool) (*exchange, bool) {
	p := &s.pipeline
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.open || !s.hasRoomFor(size) || s.isChanging(claims) {
		return nil, false
	}
	last := s.out
	if s.out = s.newExchange(); !write() {
		s.out = last
		return nil, true
	}
	p.behind, s.out.size = append(p.behind, s.out), size
	err := s.flush()
	if p.open = err == nil && s.mayBeFollowed(); err != nil {
		go s.stop(err, false)
	}
	return s.out, true
}

// mayBeFollowed reports whether a call may follow the last. It may not while it is unknown which
// statements the server has prepared. pipeline.mu is held.
func (s *session) mayBeFollowed() bool { return !s.pooled && len(s.out.parsed) == 0 }

// hasRoomFor reports whether one more call stays within maxPipelined. pipeline.mu is held.
func (s *session) hasRoomFor(size int) bool {
	size += s.x.size + 2*callSize
	for _, x := range s.pipeline.behind {
		size += x.size + callSize
	}
	return size <= maxPipelined
}

// isChanging reports whether a call under way takes or frees a lock that matters to one of the claims.
func (s *session) isChanging(claims []*driver.Claim) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		cs := c.Data.(*claimState)
		for _, key := range [...]int64{cs.key, cs.queueKey} {
			for other := s.locks[key]; other != nil; other = other.nextReader {
				if other.inFlight {
					return true
				}
			}
		}
	}
	return false
}

// readInTurn is read for a call that was sent behind others.
func (s *session) readInTurn(ctx context.Context, x *exchange, onResult func(*session, error)) error {
	if s.await(ctx, x.turn) != nil {
		go func() {
			x.turn <- struct{}{}
			s.expectAnswer()
			_ = s.read(context.WithoutCancel(ctx), s.err(), onResult)
		}()
		return errUnanswered
	}
	s.expectAnswer()
	return s.read(ctx, s.err(), onResult)
}

// leave ends the turn, or passes it to the next call that was sent.
func (s *session) leave() {
	p := &s.pipeline
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.behind) == 0 {
		p.open = false
		<-s.turn
		return
	}
	s.x = p.behind[0]
	p.behind = slices.Delete(p.behind, 0, 1)
	<-s.x.turn
}

// drainPipeline lets the calls behind the one with the turn read their answers. That one then has
// the turn again, as after enter.
func (s *session) drainPipeline() {
	p, x := &s.pipeline, s.x
	p.mu.Lock()
	p.open, p.behind = false, append(p.behind, x)
	p.mu.Unlock()
	s.leave()
	x.turn <- struct{}{}
	s.out = x
}
