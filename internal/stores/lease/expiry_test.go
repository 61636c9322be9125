package lease

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestEdit_BoundsTheStoragesClock(t *testing.T) {
	for name, c := range map[string]struct {
		resolution, fraction, age time.Duration
		latest                    int64
	}{
		"exact":                   {},
		"coarse clock":            {resolution: time.Second, latest: 1000},
		"part of a millisecond":   {fraction: time.Microsecond, latest: 1},
		"cached read, with drift": {age: 10 * time.Second, latest: 10_100},
	} {
		v := &view{now: time.UnixMilli(began).Add(c.fraction), sent: driver.Now()}
		e := New(nil, Config{Resolution: c.resolution}).newEdit(v, v.sent.Add(c.age))
		if e.earliest != began || e.latest != began+c.latest {
			t.Errorf("%s: from %d to %d ms, want 0 to %d", name, e.earliest-began, e.latest-began, c.latest)
		}
		if got := e.latest - e.latestAt(e.from.Add(-time.Second)); got != 990 {
			t.Errorf("%s: a second earlier the bound is %d ms lower, want 990", name, got)
		}
	}
}

func TestEdit_DropsExpiredEntriesOnlyFromItsCopy(t *testing.T) {
	entries := []Entry{{ID: "expired", Until: began}, {ID: "live", Until: began + 1}}
	v := &view{Record: Record{Holders: slices.Clone(entries), Waiters: slices.Clone(entries)}, now: time.UnixMilli(began)}
	e := New(nil, Config{Resolution: time.Second}).newEdit(v, v.sent)
	if !slices.Equal(e.Holders, entries[1:]) || !slices.Equal(e.Waiters, entries[1:]) || !slices.Equal(v.Holders, entries) {
		t.Errorf("the edit has %+v, and the view %+v", e.Record, v.Record)
	}
}

func TestExpiry_NeverPrecedesTheEndOfTrust(t *testing.T) {
	for name, c := range map[string]struct {
		resolution, replyDelay time.Duration
		tellsTime              bool
	}{
		"exact clock":               {},
		"coarse clock":              {resolution: time.Second},
		"slow replies":              {replyDelay: 2 * time.Second},
		"slow receipts with a time": {replyDelay: 2 * time.Second, tellsTime: true},
	} {
		for renewals := range 3 {
			runCase(t, fmt.Sprintf("%s, %d renewals", name, renewals), Config{Resolution: c.resolution}, func(_ *testing.T, s *storage) {
				s.replyDelay, s.tellsTime = c.replyDelay, c.tellsTime
				time.Sleep(999 * time.Millisecond)
				holder := s.hold("holder", 0)
				for range renewals {
					time.Sleep(3 * time.Second)
					s.ask(holder, driver.Renew, driver.Granted)
				}
				trust := max(holder.Sent.Add(ttl).Left(driver.Now()), holder.From.Add(ttl).Left(driver.Now()))
				time.Sleep(trust - time.Nanosecond)
				s.ask(claim("rival", 0), driver.Take, driver.Held)
				time.Sleep(2 * time.Second)
				s.hold("rival", 0)
			})
		}
	}
}
