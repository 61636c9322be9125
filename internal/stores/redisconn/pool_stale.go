package redisconn

import (
	"errors"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/base/hangup"
)

// A server or a firewall may have dropped a connection while it was idle. Only a request shows that,
// and its sender then repeats it: see Request.Repeatable.

// patientFor is how long new requests are not given up after one was. Their server may be slow for
// writes alone, and a repetition would then never get its answer.
const patientFor = time.Second

// staleError is the error of a request for which WasStale is true.
type staleError struct{ error }

func (e *staleError) Unwrap() error { return e.error }

// WasStale reports whether a request failed on a connection that was probably closed or dead before
// it was sent. The server may have run it all the same. That connection is not used again.
func WasStale(err error) bool {
	_, ok := errors.AsType[*staleError](err)
	return ok
}

// mayGiveUp reports whether a new Repeatable request may be given up.
func (p *Pool) mayGiveUp() bool {
	last := time.Duration(p.gaveUp.Load())
	return last == 0 || clock.Mono()-last >= patientFor
}

// isStale reports whether err says that c was closed or dead. The request began at the given time,
// before it had a connection.
func (p *Pool) isStale(c *conn, began time.Time, err error) bool {
	if err == nil || c.socket.answered {
		return false
	}
	if c.socket.repeatable && c.silence.dead.Load() {
		p.gaveUp.Store(int64(clock.Mono()))
		return true
	}
	return hangup.Is(err) && c.opened.Before(began)
}
