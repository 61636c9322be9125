package settings

import (
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func traits(g driver.Guarantees) *Traits { return &Traits{Traits: driver.Traits{Guarantees: g}} }

func TestConfigure_NoTTL_TakesTheNearestThatTheStoreAllows(t *testing.T) {
	for want, g := range map[time.Duration]driver.Guarantees{
		DefaultTTL:  {MaxTTL: time.Hour},
		time.Second: {MaxTTL: time.Second},
		time.Minute: {MinTTL: time.Minute, MaxTTL: time.Hour},
	} {
		var s Locker
		if err := Configure[SetupOption](&s, traits(g), nil); err != nil || s.TTL != want {
			t.Errorf("got %v, %v; want %v", s.TTL, err, want)
		}
	}
}

func TestCheck_AtAndPastEachLimit(t *testing.T) {
	store := traits(driver.Guarantees{Ends: driver.EndsClock, MinTTL: 2 * time.Second, MaxTTL: time.Minute, Slots: true, NumberedSlots: true, Detach: true})
	store.TTLStep = time.Second
	for s, want := range map[Lock]error{
		{TTL: 2 * time.Second}:                                  nil,
		{TTL: time.Second}:                                      driver.ErrInvalid,
		{TTL: 2500 * time.Millisecond}:                          driver.ErrInvalid,
		{TTL: 59 * time.Second, Grace: time.Second}:             nil,
		{TTL: time.Minute, Grace: time.Second}:                  driver.ErrInvalid,
		{TTL: time.Minute, MinHold: MaxMinHold}:                 nil,
		{TTL: time.Minute, MinHold: MaxMinHold + 1}:             driver.ErrInvalid,
		{TTL: time.Minute, Others: driver.MaxNumberedSlots - 1}: nil,
		{TTL: time.Minute, Others: driver.MaxNumberedSlots}:     driver.ErrUnsupported,
		{TTL: time.Minute, Detachable: true}:                    nil,
		{TTL: time.Minute, Detachable: true, Others: 1}:         driver.ErrUnsupported,
	} {
		if err := s.Check(store); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", s, err, want)
		}
	}
}

func TestResolve_AppliesOnlyWhatTheStoreHas(t *testing.T) {
	for g, want := range map[driver.Guarantees]bool{{Fencing: driver.FencingVolatile, Ends: driver.EndsClock}: true, {Ends: driver.EndsProcess}: false} {
		var s Lock
		err := Apply(&s, TokenIfAny(), GraceIfExpiring(time.Second))
		s.Resolve(traits(g))
		if err != nil || s.Fenced != want || (s.Grace == time.Second) != want {
			t.Errorf("on %+v: %+v, %v", g, s, err)
		}
	}
}

func TestApply_NilOption_IsRefused(t *testing.T) {
	for _, o := range []Option{nil, Func(nil)} {
		if err := Apply(new(Lock), o); !errors.Is(err, driver.ErrInvalid) {
			t.Errorf("%T: %v", o, err)
		}
	}
}
