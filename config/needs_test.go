package config

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/once"
)

// open names the entries a, b and so on. Their purpose is efficiency by default.
func open(t *testing.T, entries ...Entry) (*Set, error) {
	c := Config{Lockers: map[string]Entry{}}
	for i, e := range entries {
		if e.Purpose == "" {
			e.Purpose = Efficiency
		}
		c.Lockers[string(rune('a'+i))] = e
	}
	set, err := c.Open(expect.Context(t))
	if err == nil {
		t.Cleanup(func() { set.Close() })
	}
	return set, err
}

func locker(t *testing.T, set *Set, name string) lock.Locker {
	t.Helper()
	l, err := set.Locker(name)
	expect.OK(t, err)
	return l
}

func wantError(t *testing.T, err, want error, texts ...string) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
	for _, text := range texts {
		if !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("%q is missing in: %v", text, err)
		}
	}
}

func TestOpen_SeveralFaults_ReportsAll(t *testing.T) {
	s := newScheme()
	_, err := open(t,
		Entry{URL: s.url("h/refused")},
		Entry{URL: s.url("h/basic"), Shared: true, Slots: true, Records: true, Extend: true},
		Entry{URL: s.url("durable@h/basic"), Purpose: Correctness, Tickets: true, Leader: true, TTLs: List{"1m", "5m", "1500ms"}},
	)
	wantError(t, err, lock.ErrUnsupported, `"a": open`, `"b": shared`, `"b": slots`, `"b": records`, `"b": extend`,
		`"b": suitable stores: redis://, redlock://, postgres+table://`, `"c": purpose correctness`, `"c": tickets`,
		`"c": leader`, "TTL 5m0s is above", "use 1s or 2s", "3 different TTLs", `"c": suitable stores: mongodb:// with a replica set`)
	if s.opened.Load() != 2 || s.closed.Load() != 2 {
		t.Errorf("opened %d stores and closed %d, want 2", s.opened.Load(), s.closed.Load())
	}
}

func TestOpen_DistinctTTLs_AreCountedPerLocker(t *testing.T) {
	s := newScheme()
	url := s.url("h/basic")
	for name, c := range map[string]struct {
		entries []Entry
		want    error
	}{
		"repeated":                {[]Entry{{URL: url, TTLs: List{"1m, 30s"}}, {URL: url, TTLs: List{"60s, 2s"}}}, nil},
		"with the default":        {[]Entry{{URL: url, TTLs: List{"1s, 2s"}}, {URL: url, TTLs: List{"3s"}}}, lock.ErrInvalid},
		"two Lockers":             {[]Entry{{URL: url, TTLs: List{"1s, 2s"}}, {URL: url + "?ttl=3s", TTLs: List{"4s"}}}, nil},
		"a leader adds one":       {[]Entry{{URL: url, TTLs: List{"1s, 2s"}, Leader: true}}, lock.ErrInvalid},
		"a leader adds only one":  {[]Entry{{URL: url, TTLs: List{"1s"}, Leader: true}}, nil},
		"leaders with one TTL":    {[]Entry{{URL: url, TTLs: List{"1s"}}, {URL: url, Leader: true}, {URL: url, Leader: true}}, nil},
		"all have leader's grace": {[]Entry{{URL: url + "?grace=5s", TTLs: List{"1s, 2s"}, Leader: true}}, nil},
		"second store":            {[]Entry{{URL: s.url("h"), SecondURL: url, TTLs: List{"1s, 2s, 3s"}}}, lock.ErrInvalid},
		"ttl of the second store": {[]Entry{{URL: s.url("h"), SecondURL: url + "?ttl=1s", TTLs: List{"1s, 2s, 3s"}}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := open(t, c.entries...)
			wantError(t, err, c.want)
		})
	}
}

func TestOpen_SecondStoreLacksANeed_IsRefused(t *testing.T) {
	s := newScheme()
	_, err := open(t, Entry{URL: s.url("h"), SecondURL: s.url("h/basic"), Shared: true, CopyRecords: List{"job"}, TTLs: List{"5m"}})
	wantError(t, err, lock.ErrUnsupported, `"a": shared`, `"a": copy_records`, `"a": ttls`)
}

func TestOpen_EmptySecondURL_IsNoMove(t *testing.T) {
	s := newScheme()
	url := s.url("h/basic")
	_, err := open(t, Entry{URL: url}, Entry{URL: url, CopyRecords: List{"job"}}, Entry{URL: url, SecondURL: " \n"})
	if err != nil || s.opened.Load() != 1 {
		t.Errorf("opened %d stores, want 1: %v", s.opened.Load(), err)
	}
}

func TestOpen_SecondURL_LocksBothAndCopiesRecords(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, period := expect.Context(t), time.Now().Truncate(time.Hour)
		from := Secret("memory://" + newScheme().name)
		to := from + "-new"
		before, err := open(t, Entry{URL: from}, Entry{URL: to})
		expect.OK(t, err)
		jobs := []string{"daily", "weekly", "with, comma", "monthly"}
		for _, job := range jobs {
			expect.OK(t, once.Do(ctx, locker(t, before, "a"), job, period, func(context.Context, once.Run) error { return nil }))
		}
		moving, err := open(t, Entry{URL: from},
			Entry{URL: from, SecondURL: to, CopyRecords: List{"daily, weekly"}},
			Entry{URL: from, SecondURL: to, CopyRecords: List{"with, comma", "monthly"}})
		expect.OK(t, err)
		_, err = locker(t, moving, "b").TryAcquire(ctx, "x")
		expect.OK(t, err)
		for _, l := range []lock.Locker{locker(t, moving, "a"), locker(t, before, "b")} {
			_, err = l.TryAcquire(ctx, "x")
			wantError(t, err, lock.ErrHeld)
		}
		time.Sleep(time.Second)
		for _, job := range jobs {
			if last, err := once.Last(ctx, locker(t, before, "b"), job); err != nil || !last.Equal(period) {
				t.Errorf("the record of %q on the new store: %v, %v", job, last, err)
			}
		}
	})
}

func TestOpen_StartIfDownInSomeEntries_NamesTheOthers(t *testing.T) {
	url := newScheme().url("h")
	_, err := open(t, Entry{URL: url, StartIfDown: true}, Entry{URL: url}, Entry{URL: url, Purpose: Correctness})
	wantError(t, err, lock.ErrInvalid, `locker "a", "b", "c"`, `missing in "b", "c"`)
}

func TestOpen_StartIfDown_ChecksNeedsWhenTheStoreAnswers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newScheme()
		suitable := Entry{URL: s.url("h"), StartIfDown: true, Records: true}
		unsuitable := Entry{URL: s.url("h/basic"), StartIfDown: true, Records: true}
		_, err := open(t, unsuitable)
		wantError(t, err, lock.ErrUnsupported, `"a": records`)
		s.down.Store(true)
		set, err := open(t, suitable, unsuitable)
		expect.OK(t, err)
		_, err = locker(t, set, "a").TryAcquire(expect.Context(t), "x")
		wantError(t, err, lock.ErrUnavailable)
		s.down.Store(false)
		time.Sleep(time.Minute)
		_, err = locker(t, set, "a").TryAcquire(expect.Context(t), "x")
		expect.OK(t, err)
		_, err = locker(t, set, "b").TryAcquire(expect.Context(t), "x")
		wantError(t, err, lock.ErrUnsupported, `"b": records`)
	})
}
