package pair

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/fault"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// The tests of a held pair need Handles, and are in internal/apitest and migrate.

// heldSide is a Side on which another has every lock.
type heldSide struct {
	Owned
	backend, holder string
	entries         []driver.Entry
}

func (s heldSide) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{Backend: s.backend}}
}

func (heldSide) Try(context.Context, *driver.Claim) (Lock, error)          { return nil, fault.ErrHeld }
func (s heldSide) Holder(error) (string, time.Duration, bool)              { return s.holder, 0, true }
func (s heldSide) Inspect(context.Context, string) ([]driver.Entry, error) { return s.entries, nil }

func parse(t *testing.T, text string) *URL {
	t.Helper()
	parsed, err := driver.ParseURL(text)
	if err != nil {
		t.Fatal(err)
	}
	u := &URL{Text: text, Parsed: parsed}
	u.Settings.TTL, u.Settings.TokenBase = parsed.Duration("ttl", 0), parsed.Int64("token_base", 0, 0, 100)
	return u
}

func TestNewOwner_URLsExchanged_AsksTheSameStoreFirst(t *testing.T) {
	sides := []heldSide{{backend: "redis", holder: "on a"}, {backend: "redis", holder: "on b"}}
	urls := []*URL{parse(t, "redis://h?token_base=5&prefix=a"), parse(t, "redis://h?prefix=b")}
	for i := range sides {
		s, err := NewOwner(sides[i], sides[1-i], urls[i], urls[1-i])
		if err != nil {
			t.Fatal(err)
		}
		c := &driver.Claim{Op: driver.Take}
		s.Do(t.Context(), []*driver.Claim{c})
		if c.State != driver.Held || c.Holder != "on a" {
			t.Errorf("with tokens from side %d, the answer is %+v", i, c.Answer)
		}
	}
}

func TestCheckURLs_Contradictions_AreRefused(t *testing.T) {
	base := []settings.SetupFunc{func(s *settings.Locker) error { s.TokenBase = 7; return nil }}
	for _, c := range []struct {
		first, second string
		want          error
	}{
		{"redis://a?token_base=7", "etcd://b?ttl=5s", nil},
		{"redis://a?ttl=5000ms", "etcd://b?ttl=5s", nil},
		{"redis://a?ttl=6s", "etcd://b?ttl=5s", driver.ErrInvalid},
		{"redis://a", "etcd://b?token_base=8", driver.ErrInvalid},
		{"redis://a?x=1&y=2", "redis://a?y=2&ttl=5s&x=1", ErrSameStore},
	} {
		ttl, lead, err := CheckURLs(parse(t, c.first), parse(t, c.second), base)
		if !errors.Is(err, c.want) || err == nil && ttl != 5*time.Second || lead != 0 {
			t.Errorf("%s and %s: %v, %d, %v; want %v", c.first, c.second, ttl, lead, err, c.want)
		}
	}
}

func TestInspect_HolderOfBothLocks_IsShownOnce(t *testing.T) {
	s, err := New(
		heldSide{backend: "a", entries: []driver.Entry{{ID: "1", Owner: "both"}, {ID: "2", Owner: "halfway"}, {ID: "3"}}},
		heldSide{backend: "b", entries: []driver.Entry{{ID: "4", Owner: "both"}, {ID: "5"}, {ID: "6", Owner: "halfway", Waits: true}}})
	if err != nil {
		t.Fatal(err)
	}
	entries, err := s.Inspect(t.Context(), "n")
	var ids []string
	for _, e := range entries {
		ids = append(ids, e.ID)
	}
	if want := []string{"1", "3", "second:5", "second:6"}; err != nil || !slices.Equal(ids, want) {
		t.Errorf("got %v, %v; want %v", ids, err, want)
	}
}
