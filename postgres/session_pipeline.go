package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// Exchanges are pipelined. A caller becomes the session's sender, appends an exchange to the
// pipeline, and makes way for the next sender. The server answers in order, so the caller reads
// once its exchange is the first. Each exchange is a transaction of its own.
//
// Whatever the sender waits for delays every name. So a claim that depends on an earlier answer
// waits elsewhere: see claimBlocked.

const (
	// maxCalls is how many calls the engine may have under way to a distant server.
	maxCalls = 16
	// maxPipelined limits the bytes of the exchanges under way. They must fit into the socket's
	// buffer, because a write cannot be cancelled.
	maxPipelined = 32 << 10
	// callSize and numberSize estimate the bytes of an exchange without its parameters, and of a number in those.
	callSize, numberSize = 256, 21
)

// submit carries out statements that do not block, whose parameters have size bytes. write returns
// false if there is nothing to send. If ctx ends before the answer, submit returns errUnanswered,
// and onResult is called later: a statement cannot be cancelled safely, and closing the connection
// would free all its locks. If the connection fails, onResult is not called.
func (s *session) submit(ctx context.Context, size int, write func() bool, onResult func(*session, *exchange)) error {
	if err := s.enterBehind(ctx, size); err != nil {
		return err
	}
	if !write() {
		s.leave()
		return nil
	}
	x := s.send(size, 0)
	s.leave()
	if s.await(ctx, func() bool { return s.pipeline[0] == x }) == nil {
		if err := s.receive(ctx, x); !errors.Is(err, os.ErrDeadlineExceeded) {
			return s.finish(x, err, onResult)
		}
	}
	go func() { _ = s.readBlocking(x, onResult) }()
	return errUnanswered
}

// exec carries out what the sender has written since enter, and leaves the rows in s.out. The
// statements may block at the server for up to limit.
func (s *session) exec(limit time.Duration) error {
	if err := s.readBlocking(s.send(0, limit), nil); err != nil {
		return err
	}
	return classifyError(s.out.err)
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
	} else if !empty { // the memory of the last one may still be in use
		s.out = s.newExchange()
	}
	return err
}

// becomeSender serves callers in the order of their arrival. It gives up as await does.
func (s *session) becomeSender(ctx context.Context) error {
	select {
	case s.sender <- struct{}{}:
		return nil
	default:
	}
	look := time.NewTicker(s.tick())
	defer look.Stop()
	var cause error
	for cause == nil {
		select {
		case s.sender <- struct{}{}:
			return nil
		case <-s.done:
			cause = s.err()
		case <-ctx.Done():
			cause = ctx.Err()
		case <-look.C:
			if s.isSilent() {
				cause = errTimeout
			}
		}
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
}

func (s *session) leave() { <-s.sender }

// send sends what the sender has written. If that fails it ends the session.
func (s *session) send(size int, limit time.Duration) *exchange {
	x := s.out
	// Nothing may follow while it is unknown which statements the server has prepared, or behind a
	// pooler, which may take the first answer for the last.
	if s.pooled || len(x.parsed) > 0 {
		size = maxPipelined
	}
	x.size, x.ticks = size, -int(limit/s.tick())
	s.flush(x)
	return x
}

// flush ends x with a Sync, and appends it to the pipeline and the socket.
func (s *session) flush(x *exchange) {
	x.encode(new(pgproto3.Sync).Encode)
	x.rows, x.err, x.sent = x.rows[:0], nil, driver.Now()
	s.writeMu.Lock()
	s.mu.Lock()
	s.conn.begin(false)
	s.pipeline = append(s.pipeline, x)
	s.mu.Unlock()
	err := x.invalid
	if err == nil {
		_, err = s.writer.Write(x.request)
	}
	s.writeMu.Unlock()
	x.request = x.request[:0]
	if err != nil {
		s.stop(err, false)
	}
}

// readBlocking waits for the answer to x for as long as the session lives.
func (s *session) readBlocking(x *exchange, onResult func(*session, *exchange)) error {
	if err := s.waitUntil(context.Background(), func() bool { return s.pipeline[0] == x }); err != nil {
		return err
	}
	for {
		if err := s.receive(context.Background(), x); !errors.Is(err, os.ErrDeadlineExceeded) {
			return s.finish(x, err, onResult)
		}
	}
}

// finish passes the first exchange to onResult, which may be nil, and removes it from the pipeline.
// After an error of the connection it ends the session instead.
func (s *session) finish(x *exchange, err error, onResult func(*session, *exchange)) error {
	if err == nil {
		err = s.checkGuard(x)
	}
	if err != nil {
		s.stop(err, isServerError(err))
		return classifyError(err)
	}
	if x.guarded && (x.err == nil || isCode(x.err, "55P03")) { // other errors may come from a pooler, whose server has gone
		s.mu.Lock()
		s.confirmed = x.sent
		s.mu.Unlock()
	}
	if onResult != nil {
		onResult(s, x)
	}
	x.guarded = false
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pipeline = slices.Delete(s.pipeline, 0, 1)
	if len(s.pipeline) == 0 {
		s.conn.end()
	}
	s.changed.notify()
	return nil
}

// probeIfOverdue sends an empty exchange if a session with locks waits for the answer to x for too
// long. A firewall that has dropped the connection, and the answer with it, resets it only
// when more data comes; and the unanswered statement may be the ping.
func (s *session) probeIfOverdue(x *exchange) {
	s.mu.Lock()
	due := s.holders > 0 && !isRecent(x.sent, maxTick) && !s.pipeline[len(s.pipeline)-1].probe
	s.mu.Unlock()
	if due {
		probe := &exchange{probe: true}
		s.flush(probe)
		go func() { _ = s.readBlocking(probe, nil) }()
	}
}
