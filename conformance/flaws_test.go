package conformance_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
)

// over is closed when flawed lockers must clean up.
var over = make(chan struct{})

// flawed wraps a correct client in a broken one.
func flawed(s driver.Store, flaw string) driver.Store {
	f := &flawedStore{Store: s, flaw: flaw, held: make(map[string]string), one: make(chan struct{}, 1)}
	if w, ok := s.(driver.Waiter); ok {
		return struct {
			*flawedStore
			driver.Waiter
			*flawedInspector
		}{f, w, &flawedInspector{s.(driver.Inspector), s, flaw}}
	}
	return f
}

type flawedInspector struct {
	driver.Inspector
	locks driver.Store
	flaw  string
}

func (s *flawedInspector) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	if s.flaw == "looks by trying" {
		c := driver.Claim{Name: name, ID: "a look", TTL: time.Second, Lost: func(error) {}}
		s.locks.Do(ctx, []*driver.Claim{&c})
		time.Sleep(time.Millisecond)
		c.Op = driver.Free
		s.locks.Do(ctx, []*driver.Claim{&c})
	}
	all, err := s.Inspector.Inspect(ctx, name)
	switch {
	case s.flaw == "lists the last waiter first" && len(all) > 2:
		slices.Reverse(all[1:])
	case s.flaw == "tells of one holder" && len(all) > 1 && !all[1].Waits:
		all = slices.Delete(all, 1, 2)
	case s.flaw == "counts the wait as held" && len(all) > 0:
		all[0].HeldFor = time.Since(ulid.Time(all[0].ID))
	case s.flaw == "has no idea since when" && len(all) > 0:
		all[0].ID = "a holder"
	}
	return all, err
}

func (s *flawedInspector) Revoke(ctx context.Context, e driver.Entry) error {
	switch s.flaw {
	case "breaks whoever has the lock":
		if all, err := s.Inspector.Inspect(ctx, e.Name); err == nil && len(all) > 0 {
			e = all[0]
		}
	case "leaves MinHold alone":
		return nil
	case "frees what is broken":
		s.locks.Do(ctx, []*driver.Claim{{Op: driver.Free, Name: e.Name, ID: e.ID}})
		return nil
	}
	return s.Inspector.Revoke(ctx, e)
}

type flawedStore struct {
	driver.Store
	flaw   string
	calls  atomic.Int64
	broken atomic.Bool
	one    chan struct{} // a pool of one connection

	mu   sync.Mutex
	held map[string]string // IDs by name
}

func (s *flawedStore) Traits() driver.Traits {
	t := s.Store.Traits()
	t.Batch = 1
	switch s.flaw {
	case "promises a TTL of 1 ms":
		t.MinTTL = time.Millisecond
	case "promises first come, first served":
		t.FIFO = true
	case "changes its guarantees":
		t.MaxTTL += time.Duration(rand.IntN(1000)) * time.Second
	case "says that only the process ends a lock":
		t.Ends = driver.EndsProcess
	case "promises no tokens":
		t.Fencing = driver.FencingNone
	case "trusts its lock for too long":
		t.Slack = -10 * time.Minute
	case "has more slack than TTL":
		t.Slack = time.Minute
	}
	return t
}

func (s *flawedStore) Close() error {
	if s.flaw == "ends its session at Close" {
		s.mu.Lock()
		defer s.mu.Unlock()
		for name, id := range s.held {
			s.Store.Do(context.Background(), []*driver.Claim{{Op: driver.Free, Name: name, ID: id}})
		}
	}
	return s.Store.Close()
}

func (s *flawedStore) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	switch s.flaw {
	case "never connects again":
		if s.broken.Load() {
			c.Err = driver.ErrUnavailable
			return
		}
	case "leaks a goroutine":
		go func() { <-over }()
	case "waits on its only connection":
		s.one <- struct{}{}
		defer func() { <-s.one }()
	case "frees what another has by now":
		s.inTurn(ctx, c)
		return
	}
	if strings.HasPrefix(s.flaw, "reads first") {
		if _, err := s.Store.(*storeClient).ask(ctx, question{Op: "ping"}); err != nil {
			c.Err = err
			return
		}
	}
	switch c.Op {
	case driver.Take:
		s.take(ctx, c)
	case driver.Renew:
		s.renew(ctx, c)
	case driver.Free:
		s.free(ctx, c)
	}
	if c.State == driver.Unknown || c.Op == driver.Take && c.State == driver.Gone { // or it could not connect
		s.broken.Store(true)
	}
}

// inTurn is a store whose locks belong to a connection. It finishes a request even if ctx
// ends, and wrongly checks who has the lock before the request's turn has come.
func (s *flawedStore) inTurn(ctx context.Context, c *driver.Claim) {
	s.mu.Lock()
	ours := s.held[c.Name] == c.ID
	s.mu.Unlock()
	sent, done := *c, make(chan struct{})
	go func() {
		defer close(done)
		s.one <- struct{}{}
		defer func() { <-s.one }()
		if sent.Op == driver.Free && ours {
			s.mu.Lock()
			sent.ID = s.held[sent.Name]
			s.mu.Unlock()
		}
		for ; sent.State == driver.Unknown; time.Sleep(10 * time.Millisecond) {
			s.Store.Do(context.WithoutCancel(ctx), []*driver.Claim{&sent})
		}
		s.mu.Lock()
		switch {
		case sent.State == driver.Granted:
			s.held[sent.Name] = sent.ID
		case sent.Op == driver.Free:
			delete(s.held, sent.Name)
		}
		s.mu.Unlock()
	}()
	select {
	case <-done:
		c.Answer = sent.Answer
	case <-ctx.Done():
	}
}

func (s *flawedStore) take(ctx context.Context, c *driver.Claim) {
	n := s.calls.Add(1)
	s.mu.Lock()
	again := s.held[c.Name] != "" && s.held[c.Name] != c.ID
	s.mu.Unlock()
	switch {
	case again && s.flaw == "is re-entrant in a client":
		c.Answer = driver.Answer{State: driver.Granted, Token: 1000 + n}
		return
	case again && s.flaw == "keeps a lost lock in its books":
		c.Answer = driver.Answer{State: driver.Held, Holder: "this client"}
		return
	}

	s.Store.Do(ctx, []*driver.Claim{c})

	held := c.State == driver.Held || c.State == driver.Queued
	switch s.flaw {
	case "grants a held lock at times":
		if held && n%5 != 0 {
			c.Answer = driver.Answer{State: driver.Granted, Token: 1<<40 + n}
		}
	case "never wakes a waiter":
		c.Again = time.Hour
	case "polls without rest":
		c.Again = time.Millisecond
	case "promises first come, first served":
		c.Again = time.Duration(50+rand.IntN(300)) * time.Millisecond
	case "calls a held lock an outage":
		if held {
			c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrUnavailable}
		}
	case "calls an outage a held lock":
		if c.State == driver.Unknown || c.State == driver.Gone {
			c.Answer = driver.Answer{State: driver.Queued}
		}
	case "reads first, and takes a lost answer for a refusal":
		if c.State == driver.Unknown {
			c.Answer = driver.Answer{State: driver.Held}
		}
	case "does not tell the owner":
		c.Holder = ""
	case "does not tell the time left":
		if held {
			c.Left = 0
		}
	case "forgets a grant without an answer", "reads first, and forgets a grant without an answer":
		if c.State == driver.Unknown {
			c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrUnavailable}
		}
	case "trusts from the answer":
		c.From = driver.Now()
	case "gives no tokens":
		c.Token = 0
	case "cuts its tokens":
		c.Token = c.Token%3 + 1
	case "waits on its only connection":
		for held && c.Queue && ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond)
			s.Store.Do(ctx, []*driver.Claim{c})
			held = c.State == driver.Held
		}
	}
	if c.State == driver.Granted {
		s.mu.Lock()
		s.held[c.Name] = c.ID
		s.mu.Unlock()
		if s.flaw == "has a goroutine for each lock" {
			go func() { <-over }()
		}
	}
}

func (s *flawedStore) renew(ctx context.Context, c *driver.Claim) {
	if s.flaw == "renews nothing" {
		c.State = driver.Granted
		return
	}
	if s.flaw == "takes an outage for a loss" { // it must not miss a short one
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
	}
	s.Store.Do(ctx, []*driver.Claim{c})
	takesForLoss := s.flaw == "takes an outage for a loss" || s.flaw == "reads first, and takes a lost answer for a loss"
	if c.State == driver.Unknown && takesForLoss {
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	}
}

// knows reports whether the client was told that the claim has its lock.
func (s *flawedStore) knows(c *driver.Claim) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[c.Name] == c.ID
}

func (s *flawedStore) free(ctx context.Context, c *driver.Claim) {
	switch s.flaw {
	case "never expires, and releases slowly":
		time.Sleep(200 * time.Millisecond) // so that a kill finds the lock held, also on a busy machine
	case "cleans up for a TTL only":
		if !s.knows(c) {
			if c.Err = driver.ErrUnavailable; time.Since(ulid.Time(c.ID)) > c.TTL {
				c.Answer = driver.Answer{State: driver.Gone}
			}
			return
		}
	case "forgets a grant to a waiter who leaves":
		mine := *c
		mine.Op = driver.Renew
		s.Store.Do(ctx, []*driver.Claim{&mine})
		if mine.State == driver.Granted && !s.knows(c) {
			c.Answer = driver.Answer{State: driver.Gone}
			return
		}
	}
	s.Store.Do(ctx, []*driver.Claim{c})
	if c.State == driver.Gone && (c.Err == nil || s.flaw != "keeps a lost lock in its books") {
		s.mu.Lock()
		delete(s.held, c.Name)
		s.mu.Unlock()
	}
	switch s.flaw {
	case "takes every release for a loss":
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	case "reads first, and repeats a release":
		if c.State == driver.Unknown {
			c.Answer = driver.Answer{}
			s.Store.Do(ctx, []*driver.Claim{c})
		}
	case "takes every release for done", "grants a held lock at times": // or the release would give the latter away first
		c.Answer = driver.Answer{State: driver.Gone}
	case "fails the first release":
		if !s.broken.Swap(true) {
			c.Answer = driver.Answer{Err: driver.ErrUnavailable}
		}
	}
}
