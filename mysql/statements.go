package mysql

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"time"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
)

// unanswered returns the answers for requests that were not answered because of why.
func unanswered(cause error, requests []request) []driver.Answer {
	answers := make([]driver.Answer, len(requests))
	for i := range answers {
		answers[i].Err = cause
	}
	return answers
}

// exchange sends the requests as one statement.
func (s *session) exchange(requests []request, expressions []string) []driver.Answer {
	defer s.freeStray()
	defer s.sendLabelChanges()
	values, sent, err := s.query(expressions...)
	if err != nil { // the server may still have carried out some of them
		return unanswered(err, requests)
	}
	answers := make([]driver.Answer, len(requests))
	var stale []*session
	for i, r := range requests {
		answers[i] = s.answer(r, values[i], sent)
		if r.dead != nil && values[i] != 0 && !slices.Contains(stale, r.dead) {
			stale = append(stale, r.dead)
		}
	}
	for _, dead := range stale {
		s.kill(dead)
	}
	return answers
}

// expression returns the SQL expression for a request. It checks only now whether the
// claim has the lock: since the request came, another claim may have got it over the same
// connection. s.mu is held.
func (s *session) expression(r request) string {
	switch {
	case r.dead != nil:
		return "IS_USED_LOCK('" + r.dead.mark + "')"
	case r.op == driver.Take:
		return s.acquireExpression(r)
	case !s.owns(r):
		return "0"
	case r.op == driver.Renew:
		return ownsLock(r.name)
	default:
		return releaseLock(r.name)
	}
}

// answer returns the answer that the value of a request's expression stands for.
func (s *session) answer(r request, value int64, sent driver.Instant) driver.Answer {
	if r.dead != nil {
		if value == 0 {
			return driver.Answer{State: driver.Gone, Err: errEnded}
		}
		return driver.Answer{Err: errStaleSession}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch r.op {
	case driver.Take:
		return s.acquireAnswer(r, value, sent)
	case driver.Renew:
		return s.renewAnswer(r, value, sent)
	default:
		return s.releaseAnswer(r, value)
	}
}

// query returns the values of expressions, with 0 for NULL, and the time at which it asked.
func (s *session) query(expressions ...string) ([]int64, driver.Instant, error) {
	var readOnly string
	values, into := make([]sql.NullInt64, len(expressions)), []any{&readOnly}
	for i := range values {
		into = append(into, &values[i])
	}
	sent, err := s.execute(func(ctx context.Context) error {
		err := s.conn.QueryRowContext(ctx, "SELECT CONCAT(@@read_only), "+strings.Join(expressions, ", ")).Scan(into...)
		if err == nil && !off(readOnly) {
			return errReadOnly
		}
		return err
	})
	numbers := make([]int64, len(values))
	for i, v := range values {
		numbers[i] = v.Int64
	}
	return numbers, sent, err
}

// execute carries out a statement, and returns when it was sent. Any error but the server's refusal
// ends the session. The caller has the turn.
func (s *session) execute(statement func(context.Context) error) (driver.Instant, error) {
	sent := driver.Now()
	if s.ctx.Err() != nil {
		return sent, context.Cause(s.ctx)
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.begin(sent))
	defer cancel()
	err := statement(ctx)
	if refusal := (*client.MySQLError)(nil); err != nil && !errors.As(err, &refusal) {
		s.end(classifyError(err))
		return sent, context.Cause(s.ctx)
	}
	s.mu.Lock()
	s.busy = false
	s.lastTook = driver.Now().Sub(sent)
	s.mu.Unlock()
	return sent, classifyError(err)
}

// begin records the start of a statement, and returns how long to wait for the answer. If
// the session has locks, that is as long as these may be trusted.
func (s *session) begin(now driver.Instant) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSent, s.busy = now, true
	if s.holdsLocks() {
		return s.timeout
	}
	return min(s.timeout, requestTimeout)
}

// holdsLocks reports whether a lock of the session was granted. s.mu is held.
func (s *session) holdsLocks() bool {
	for _, h := range s.locks {
		if h.granted {
			return true
		}
	}
	return false
}

// queryMap returns the rows of a query with two columns, by the first.
func queryMap[K comparable](ctx context.Context, conn *sql.Conn, query string) (map[K]string, error) {
	rows, err := conn.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	values := make(map[K]string)
	for rows.Next() {
		var key K
		var value string
		if err := rows.Scan(&key, &value); err != nil {
			return nil, err
		}
		values[key] = value
	}
	return values, rows.Err()
}
