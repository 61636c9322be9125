package pgsession

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// Exchanges are pipelined. A caller becomes the session's sender, appends an exchange to the
// pipeline, and makes way for the next sender. The server answers in order, and readLoop
// wakes the caller once it has handled the reply. Each exchange is a transaction of its own.
//
// A sender that waits delays every other caller. So a caller that depends on an earlier answer waits in
// Await, without being the sender.

const (
	// maxPipelined limits the bytes of the exchanges in flight. They must fit into the socket's
	// buffer, because a write cannot be cancelled.
	maxPipelined = 32 << 10
	// callSize estimates the bytes of an exchange without its parameters.
	callSize = 256
	// numberSize is the most bytes that an int64 and its separator take in a parameter.
	numberSize = 21
)

// Submit runs statements that do not block, whose parameters contain at most that many numbers. It
// calls write as the sender. write returns the handler of the reply, or nil if there is nothing to send.
//
// The handler runs on the session's reader, so it must not wait for the session, and must not keep the
// Reply. If ctx is done before the answer, Submit returns [ErrUnanswered], and the handler is called
// later. If the connection fails, it is not called.
func (s *Session) Submit(ctx context.Context, numbers int, write func() (onReply func(*Reply))) error {
	return s.roundTrip(ctx, numbers*numberSize, write)
}

// roundTrip is Submit for parameters of size bytes.
func (s *Session) roundTrip(ctx context.Context, size int, write func() func(*Reply)) error {
	if err := s.enterBehind(ctx, size); err != nil {
		return err
	}
	onReply := write()
	if onReply == nil {
		s.Leave()
		return nil
	}
	number := s.send(size, 0, onReply)
	s.Leave()
	_ = s.Await(ctx, func() bool { return s.answered >= number }) // outcome reports the error
	return s.outcome(number)
}

// Post is Submit for statements that must be sent unless the session ends. It waits for a silent
// server, but not for the reply.
func (s *Session) Post(numbers int, write func() (onReply func(*Reply))) {
	ctx := context.Background()
	size := numbers * numberSize
	for s.enterBehind(ctx, size) != nil {
		if s.waitUntil(ctx, func() bool { return !s.IsSilent() }) != nil {
			return
		}
	}
	defer s.Leave()
	s.send(size, 0, write())
}

// Exec runs the statements that the sender has written since Enter. They may block at the server
// for up to blockTimeout. The reply is valid until the next Exec or Leave, and empty if the session
// has ended first.
func (s *Session) Exec(blockTimeout time.Duration) (Reply, error) {
	number := s.send(0, blockTimeout, nil)
	_ = s.waitUntil(context.Background(), func() bool { return s.answered >= number }) // outcome reports the error
	if err := s.outcome(number); err != nil {
		s.out = s.newExchange() // readLoop may still write to the previous exchange
		return Reply{}, err
	}
	return s.out.Reply, pgerr.Classify(s.out.Err)
}

// outcome returns nil if the exchange of that number was answered, even if the session has ended since.
func (s *Session) outcome(number uint64) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	switch {
	case s.answered >= number:
		return nil
	case s.Err() != nil:
		return pgerr.Classify(s.Err())
	}
	return ErrUnanswered
}

// Enter makes the caller the sender until it calls Leave, and waits for all outstanding answers.
func (s *Session) Enter(ctx context.Context) error { return s.enterBehind(ctx, maxPipelined) }

// enterBehind is Enter, but waits only until the pipeline has room for size bytes.
func (s *Session) enterBehind(ctx context.Context, size int) error {
	if err := s.becomeSender(ctx); err != nil {
		return err
	}
	var empty bool
	err := s.Await(ctx, func() bool {
		total := size + callSize
		for _, x := range s.pipeline {
			total += x.size + callSize
		}
		empty = len(s.pipeline) == 0
		return empty || total <= maxPipelined
	})
	if err != nil {
		s.Leave()
	} else if !empty { // the previous exchange's buffers may still be in use
		s.out = s.newExchange()
	}
	return err
}

// becomeSender blocks until the caller is the sender, in FIFO order. It fails if ctx is done, the
// session ends, or the server is silent.
func (s *Session) becomeSender(ctx context.Context) error {
	select {
	case s.sender <- struct{}{}:
		return nil
	default:
	}
	tick := time.NewTicker(s.tick())
	defer tick.Stop()
	var cause error
	for cause == nil {
		select {
		case s.sender <- struct{}{}:
			return nil
		case <-s.done:
			cause = s.Err()
		case <-ctx.Done():
			cause = ctx.Err()
		case <-tick.C:
			if s.checkSilent() {
				cause = pgerr.ErrTimeout
			}
		}
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
}

// Leave makes way for the next sender.
func (s *Session) Leave() { <-s.sender }

// send sends what the sender has written, and ends the session if that fails. It returns the number
// that s.answered reaches with the reply. The exchange itself may be in use again by then.
func (s *Session) send(size int, blockTimeout time.Duration, onReply func(*Reply)) (number uint64) {
	x := s.out
	// The exchange fills the pipeline if it prepares statements, since the next sender must know whether
	// that succeeded. It also does so behind a pooler, which may mistake the first reply for the last.
	if s.Server.Pooled || len(x.parsed) > 0 {
		size = maxPipelined
	}
	x.size = size
	x.onReply = onReply
	x.ticks = -int(blockTimeout / s.tick())
	request, err := x.seal()
	s.writeMu.Lock()
	s.Mu.Lock()
	s.pipeline = append(s.pipeline, x)
	number = s.answered + uint64(len(s.pipeline))
	s.Mu.Unlock()
	if err == nil {
		_, err = s.writer.Write(request)
	}
	s.writeMu.Unlock()
	if err != nil {
		s.Stop(err)
	}
	return number
}

// probeIfUnanswered sends an empty exchange if the owner is Holding and the exchange with that number
// is still unanswered. A firewall that has dropped the connection resets it only when more data
// arrives, and no further ping is sent while a ping is unanswered.
func (s *Session) probeIfUnanswered(number uint64) {
	probe := &exchange{probe: true}
	request, err := probe.seal()
	if !s.writeMu.TryLock() { // more data is on its way
		return
	}
	s.Mu.Lock()
	last := len(s.pipeline) - 1
	unanswered := s.answered < number
	due := s.owner.Use().Holding && unanswered && !s.pipeline[last].probe
	if due {
		s.pipeline = append(s.pipeline, probe)
	}
	s.Mu.Unlock()
	if due && err == nil {
		_, err = s.writer.Write(request)
	}
	s.writeMu.Unlock()
	if err != nil {
		s.Stop(err)
	}
}

// sendTerminate tells the server that the connection is about to be closed.
func (s *Session) sendTerminate() {
	message, _ := new(pgproto3.Terminate).Encode(nil) // it is constant
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	_, _ = s.writer.Write(message)
}
