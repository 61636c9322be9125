package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestTake_GrantsOnlyWhatEveryEntryAllows(t *testing.T) {
	const shared = driver.Any
	for name, c := range map[string]struct {
		holders, waiters []int // their Others
		others           int
		want             driver.State
	}{
		"writer beside a writer":         {[]int{0}, nil, 0, driver.Queued},
		"reader beside a writer":         {[]int{0}, nil, shared, driver.Queued},
		"writer beside a reader":         {[]int{shared}, nil, 0, driver.Queued},
		"reader beside readers":          {[]int{shared, shared}, nil, shared, driver.Granted},
		"last slot":                      {[]int{2, 2}, nil, 2, driver.Granted},
		"no slot":                        {[]int{1, 1}, nil, 1, driver.Queued},
		"first holder has a lower limit": {[]int{1, 5}, nil, 5, driver.Queued},
		"last holder has a lower limit":  {[]int{5, 1}, nil, 5, driver.Queued},
		"claim has a lower limit":        {[]int{5, 5}, nil, 1, driver.Queued},
		"reader behind a writer":         {[]int{shared}, []int{0}, shared, driver.Queued},
		"free lock with a waiter":        {nil, []int{0}, 0, driver.Queued},
		"last slot is a waiter's":        {[]int{1}, []int{1}, 1, driver.Queued},
		"slots for both":                 {nil, []int{1}, 1, driver.Granted},
	} {
		runCase(t, name, Config{}, func(_ *testing.T, s *storage) {
			for i, others := range c.holders {
				s.hold(fmt.Sprint("holder", i), others)
			}
			r := s.record()
			for i, others := range c.waiters {
				r.Waiters = append(r.Waiters, Entry{ID: fmt.Sprint("waiter", i), Others: others, Until: later, TTL: 1000})
			}
			s.set(r)
			newcomer := s.ask(waiter("new", c.others), driver.Take, c.want)
			s.ask(newcomer, driver.Take, c.want)
		})
	}
}

func TestTake_WaitersAreGrantedInOrder(t *testing.T) {
	inBothModes(t, func(_ *testing.T, s *storage) {
		holder, first, second := s.hold("holder", 0), s.queue("first", 0), s.queue("second", 0)
		s.ask(holder, driver.Free, driver.Gone)
		s.ask(claim("try", 0), driver.Take, driver.Held)
		s.ask(second, driver.Take, driver.Queued)
		s.ask(first, driver.Take, driver.Granted)
		s.wantEntries("first", "second")
	})
}

func TestTake_RepeatedGivesTheSameGrantAndAFullTTL(t *testing.T) {
	for name, others := range map[string]int{"exclusive": 0, "slot": 1} {
		runCase(t, name, Config{}, func(t *testing.T, s *storage) {
			c := s.hold("holder", others)
			first := c.Answer
			s.failNext(loseRequest)
			s.ask(c, driver.Take, driver.Unknown) // to read the entry is not enough
			time.Sleep(ttl / 3)
			if s.ask(c, driver.Take, driver.Granted); c.Token != first.Token || c.Slot != first.Slot {
				t.Errorf("got %+v after %+v", c.Answer, first)
			}
			s.wantHeldFor(ttl)
		})
	}
}

func TestTake_RepeatedAfterRevokeIsANewGrant(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		revoked := c.Token
		must(t, s.revoke(c.ID))
		if s.ask(c, driver.Take, driver.Granted); c.Token <= revoked {
			t.Errorf("token %d after %d", c.Token, revoked)
		}
		s.ask(c, driver.Renew, driver.Granted)
	})
}

func TestTake_NoTwoHoldersShareASlot(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		holders := []*driver.Claim{s.hold("a", 2), s.hold("b", 2), s.hold("c", 2)}
		for i, holder := range holders {
			next := s.queue(fmt.Sprint("next", i), 2)
			s.ask(holder, driver.Free, driver.Gone)
			if s.ask(next, driver.Take, driver.Granted); next.Slot != i+1 {
				t.Errorf("got slot %d, but only %d is free", next.Slot, i+1)
			}
		}
	})
}

func TestTake_AboveALimitLeavesNoEntry(t *testing.T) {
	withStorage(t, Config{MaxRecordSize: 3 * entrySize, MaxSlots: 5}, func(t *testing.T, s *storage) {
		wantError(t, s.ask(claim("six slots", 5), driver.Take, driver.Gone).Err, driver.ErrInvalid)
		s.hold("a", 4)
		s.hold("b", 4)
		s.ask(waiter("c", 4), driver.Take, driver.Held)
		s.wantEntries("a b", "")
	})
}

func TestTake_PollKeepsThePlaceButYieldsToALateHolder(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		s.hold("holder", 0)
		c := s.queue("waiter", 0)
		for i, want := range []int{1, 1, 0, 1} { // at the third poll the holder has under half its TTL left
			time.Sleep(6 * time.Second)
			s.sent = nil
			if s.ask(c, driver.Take, driver.Queued); len(s.sent) != want {
				t.Errorf("poll %d made %d writes, want %d", i+1, len(s.sent), want)
			}
		}
	})
}

func TestTake_UnreadableRecordIsLeftAlone(t *testing.T) {
	for _, data := range []string{`{"v":2}`, `{}`, `null`, `{"v":1,`, `{"v":1,"holders":7}`} {
		withStorage(t, Config{}, func(t *testing.T, s *storage) {
			s.put(lockKey, data)
			if c := s.ask(claim("a", 0), driver.Take, driver.Gone); c.Err == nil || len(s.sent) > 0 {
				t.Errorf("%s: %v after %d writes", data, c.Err, len(s.sent))
			}
		})
	}
}
