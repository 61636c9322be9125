package lease

import (
	"testing"

	"github.com/interlock-go/lock/driver"
)

func TestPatch_FailsOnceWhatItReadHasChanged(t *testing.T) {
	take := func(others int) func(*storage) {
		return func(s *storage) { s.ask(waiter("own", others), driver.Take, driver.Unknown) }
	}
	renew := func(s *storage) { s.ask(claim("own", 0), driver.Renew, driver.Unknown) }
	revoke := func(s *storage) { wantError(s.t, s.revoke("own"), driver.ErrUnavailable) }
	addHolder := func(e Entry) func(*Record) { return func(r *Record) { r.Holders = append(r.Holders, e) } }
	extend := func(r *Record) { r.Holders[0].Until += 1000 }
	own, reader := []Entry{{ID: "own", Until: began + 1}}, []Entry{{ID: "other", Others: driver.Any, Until: later}}
	slotOf := func(n int) []Entry { return []Entry{{ID: "other", Others: n - 1, Slot: 1, Until: later}} }
	for name, c := range map[string]struct {
		holders, waiters []Entry
		send             func(*storage)
		meanwhile        func(*Record)
	}{
		"new epoch":                  {reader, nil, take(driver.Any), func(r *Record) { r.Epoch *= 10 }},
		"a copy was applied":         {reader, nil, take(driver.Any), addHolder(Entry{ID: "own"})},
		"place is gone":              {[]Entry{{ID: "other", Until: later}}, own, take(0), func(r *Record) { r.Waiters = nil }},
		"expired holder was renewed": {[]Entry{{ID: "other", Until: began, Token: 5}}, nil, take(0), extend},
		"token was given":            {nil, own, take(0), func(r *Record) { r.Token++ }},
		"lock has a holder":          {nil, own, take(0), addHolder(Entry{ID: "rival", Token: 5})},
		"slot was taken":             {slotOf(9), nil, take(8), addHolder(Entry{ID: "rival", Slot: 2})},
		"slot is kept for MinHold":   {slotOf(9), nil, take(8), addHolder(Entry{ID: "rival", Slot: 2, Released: true})},
		"last slot has a waiter":     {slotOf(2), nil, take(1), func(r *Record) { r.Waiters = []Entry{{ID: "rival"}} }},
		"revoked before the renewal": {own, []Entry{{ID: "other", Until: later}}, renew, func(r *Record) { r.Holders[0].Revoked = true }},
		"renewed before Revoke":      {own, nil, revoke, extend},
		"first Revoke was lost":      {[]Entry{{ID: "own", Until: later, Revoked: true}}, nil, revoke, func(r *Record) { r.Holders[0].Revoked = false }},
	} {
		runCase(t, name, Config{Patches: true}, func(t *testing.T, s *storage) {
			s.set(Record{Token: 5, Epoch: 7, Holders: c.holders, Waiters: c.waiters})
			s.failNext(loseRequest)
			c.send(s)
			late, r := s.lastSent(), s.record()
			if late.Patch == nil || !s.accepts(late) {
				t.Fatalf("%+v is no patch of %s", late, r.encode())
			}
			c.meanwhile(&r)
			if s.set(r); s.accepts(late) {
				t.Errorf("%+v applies to %s", late.Patch, r.encode())
			}
		})
	}
}

func TestPatch_HandOffStoresTheToken(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(t *testing.T, s *storage) {
		s.set(Record{Token: 100, Epoch: 7, Waiters: []Entry{{ID: "next", Until: later}}})
		if c := s.hold("next", 0); s.lastSent().Patch == nil || c.Token != 101 || s.record().Token != 101 {
			t.Errorf("token %d and the record %+v after %+v", c.Token, s.record(), s.lastSent())
		}
	})
}

func TestPatch_ExpiredWaiterRejoinsAtTheEnd(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(_ *testing.T, s *storage) {
		s.set(Record{Epoch: 7, Holders: []Entry{{ID: "holder", Until: later}}, Waiters: []Entry{{ID: "expired", Until: began}, {ID: "live", Until: later}}})
		s.queue("expired", 0)
		s.wantEntries("holder", "live expired")
	})
}

func TestPatch_OwnerThatLooksLikeJSONIsLeftAlone(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(t *testing.T, s *storage) {
		c := claim("holder", 0)
		c.Owner = `,#[,]}`
		s.ask(c, driver.Take, driver.Granted)
		s.queue("waiter", 0)
		if got := s.record().Holders[0].owner(); got != c.Owner {
			t.Errorf("the owner is %q", got)
		}
	})
}

func TestPatch_CachedResultCannotOverwriteOtherPatches(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(_ *testing.T, s *storage) {
		s.hold("first", driver.Any)
		s.failNext(func(c Change) (Receipt, error) { s.hold("unseen", driver.Any); return s.apply(c), nil })
		cached := stateOf(s.hold("last", driver.Any)).last.Load()
		s.apply(s.store().newEdit(cached, driver.Now()).change(lockKey, nil))
		s.wantEntries("first unseen last", "")
	})
}
