package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// Exchanges are pipelined. A caller becomes the session's sender, appends an exchange to the
// pipeline, and makes way for the next sender. The server answers in order, and readLoop
// wakes the caller once it has handled the reply. Each exchange is a transaction of its own.
//
// A sender that waits delays every other lock on the session. So a claim that depends on an earlier
// answer waits without being the sender: see claimBlocked.

const (
	// maxCalls is how many calls the engine may have in flight to a distant server.
	maxCalls = 16
	// maxPipelined limits the bytes of the exchanges in flight. They must fit into the socket's
	// buffer, because a write cannot be cancelled.
	maxPipelined = 32 << 10
	// callSize estimates the bytes of an exchange without its parameters.
	callSize = 256
	// numberSize is the most bytes that an int64 and its separator take in a parameter.
	numberSize = 21
)

// submit runs statements that do not block, whose parameters have size bytes. write returns
// false if there is nothing to send. If ctx is done before the answer, submit returns errUnanswered,
// and onReply is called later: a statement cannot be cancelled safely, and closing the connection
// would free all its locks. If the connection fails, onReply is not called.
func (s *session) submit(ctx context.Context, size int, write func() bool, onReply replyHandler) error {
	if err := s.enterBehind(ctx, size); err != nil {
		return err
	}
	if !write() {
		s.leave()
		return nil
	}
	number := s.send(size, 0, onReply)
	s.leave()
	_ = s.await(ctx, func() bool { return s.answered >= number }) // outcome reports the error
	return s.outcome(number)
}

// exec runs the statements that the sender has written since enter. They may block at the server
// for up to blockTimeout. The reply is valid until the next exec or leave, and empty if the session
// has ended first.
func (s *session) exec(blockTimeout time.Duration) (reply, error) {
	number := s.send(0, blockTimeout, nil)
	_ = s.waitUntil(context.Background(), func() bool { return s.answered >= number }) // outcome reports the error
	if err := s.outcome(number); err != nil {
		s.out = s.newExchange() // readLoop may still write to the previous exchange
		return reply{}, err
	}
	return s.out.reply, classifyError(s.out.err)
}

// outcome returns nil if the exchange of that number was answered, even if the session has ended since.
func (s *session) outcome(number uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.answered >= number:
		return nil
	case s.cause != nil:
		return classifyError(s.cause)
	}
	return errUnanswered
}

// enter makes the caller the sender until it calls leave, and waits for all outstanding answers.
func (s *session) enter(ctx context.Context) error { return s.enterBehind(ctx, maxPipelined) }

// enterBehind is enter, but waits only until the pipeline has room for size bytes.
func (s *session) enterBehind(ctx context.Context, size int) error {
	if err := s.becomeSender(ctx); err != nil {
		return err
	}
	var empty bool
	err := s.await(ctx, func() bool {
		total := size + callSize
		for _, x := range s.pipeline {
			total += x.size + callSize
		}
		empty = len(s.pipeline) == 0
		return empty || total <= maxPipelined
	})
	if err != nil {
		s.leave()
	} else if !empty { // the previous exchange's buffers may still be in use
		s.out = s.newExchange()
	}
	return err
}

// becomeSender blocks until the caller is the sender, in FIFO order. It fails if ctx is done, the
// session ends, or the server is silent.
func (s *session) becomeSender(ctx context.Context) error {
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
			cause = s.err()
		case <-ctx.Done():
			cause = ctx.Err()
		case <-tick.C:
			if s.isSilent() {
				cause = errTimeout
			}
		}
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
}

func (s *session) leave() { <-s.sender }

// send sends what the sender has written, and ends the session if that fails. It returns the number
// that s.answered reaches with the reply. The exchange itself may be in use again by then.
func (s *session) send(size int, blockTimeout time.Duration, onReply replyHandler) (number uint64) {
	x := s.out
	// The exchange fills the pipeline if it prepares statements, since the next sender must know whether
	// that succeeded. It also does so behind a pooler, which may mistake the first reply for the last.
	if s.pooled || len(x.parsed) > 0 {
		size = maxPipelined
	}
	x.size = size
	x.onReply = onReply
	x.ticks = -int(blockTimeout / s.tick())
	request, err := x.seal()
	s.writeMu.Lock()
	s.mu.Lock()
	s.pipeline = append(s.pipeline, x)
	number = s.answered + uint64(len(s.pipeline))
	s.mu.Unlock()
	if err == nil {
		_, err = s.writer.Write(request)
	}
	s.writeMu.Unlock()
	if err != nil {
		s.stop(err)
	}
	return number
}

// probeIfUnanswered sends an empty exchange if the session holds locks and the exchange with that number
// is still unanswered. A firewall that has dropped the connection resets it only when more data
// arrives, and no further ping is sent while a ping is unanswered.
func (s *session) probeIfUnanswered(number uint64) {
	probe := &exchange{probe: true}
	request, err := probe.seal()
	if !s.writeMu.TryLock() { // more data is on its way
		return
	}
	s.mu.Lock()
	last := len(s.pipeline) - 1
	unanswered := s.answered < number
	due := s.holders > 0 && unanswered && !s.pipeline[last].probe
	if due {
		s.pipeline = append(s.pipeline, probe)
	}
	s.mu.Unlock()
	if due && err == nil {
		_, err = s.writer.Write(request)
	}
	s.writeMu.Unlock()
	if err != nil {
		s.stop(err)
	}
}

// sendTerminate tells the server that the connection is about to be closed.
func (s *session) sendTerminate() {
	message, _ := new(pgproto3.Terminate).Encode(nil) // it is constant
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	_, _ = s.writer.Write(message)
}
