package mysql

import (
	"context"
	"slices"

	"github.com/interlock-go/lock/driver"
)

// call is a call of do. Calls that wait for the session's turn share the next statement.
type call struct {
	requests []request
	sent     chan struct{} // closed when a statement has its requests
	answers  chan []driver.Answer
}

// do sends the requests, and returns an answer to each. If ctx ends first the answers are
// Unknown, and a statement that has begun continues.
func (s *session) do(ctx context.Context, requests []request) []driver.Answer {
	c := &call{requests: requests, sent: make(chan struct{}), answers: make(chan []driver.Answer, 1)}
	s.use(1)
	s.mu.Lock()
	s.pending = append(s.pending, c)
	s.mu.Unlock()
	select {
	case s.turn <- struct{}{}:
		s.send(c)
	case <-c.sent:
	case <-s.ctx.Done():
		if s.withdraw(c) {
			return unanswered(context.Cause(s.ctx), requests)
		}
	case <-ctx.Done():
		s.withdraw(c)
	}
	select {
	case a := <-c.answers:
		return a
	case <-ctx.Done():
		return unanswered(classifyError(ctx.Err()), requests)
	}
}

// withdraw ends a call unless it was sent, and reports whether it did.
func (s *session) withdraw(c *call) bool {
	s.mu.Lock()
	i := slices.Index(s.pending, c)
	if i >= 0 {
		s.pending = slices.Delete(s.pending, i, i+1)
	}
	s.mu.Unlock()
	if i >= 0 {
		s.use(-1)
	}
	return i >= 0
}

// send begins the statement for first, unless an earlier one had its requests. It takes over
// the caller's turn.
func (s *session) send(first *call) {
	calls, requests, expressions := s.nextStatement(first)
	if len(calls) == 0 {
		<-s.turn
		return
	}
	go func() {
		defer s.use(-len(calls))
		defer func() { <-s.turn }()
		answers := s.exchange(requests, expressions)
		for _, c := range calls {
			c.answers <- answers[:len(c.requests)]
			answers = answers[len(c.requests):]
		}
	}()
}

// nextStatement removes first from the pending calls, with those that fit beside it. It makes
// their expressions in the same step: a caller that leaves early must find its Take in s.locks,
// or its Free would miss the lock.
func (s *session) nextStatement(first *call) (calls []*call, requests []request, expressions []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.pending, first) {
		return nil, nil, nil
	}
	calls, requests = []*call{first}, slices.Clip(first.requests)
	isNamed := func(r request) bool { // the expressions for one name depend on each other's answers
		return slices.ContainsFunc(requests, func(other request) bool { return other.name == r.name })
	}
	s.pending = slices.DeleteFunc(s.pending, func(c *call) bool {
		joins := c != first && len(requests)+len(c.requests) <= batchSize && !slices.ContainsFunc(c.requests, isNamed)
		if joins {
			calls, requests = append(calls, c), append(requests, c.requests...)
		}
		return joins || c == first
	})
	expressions = make([]string, len(requests))
	for i, r := range requests {
		expressions[i] = s.expression(r)
	}
	for _, c := range calls {
		close(c.sent)
	}
	return calls, requests, expressions
}
