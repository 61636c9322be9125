package clusterpin

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestChoose(t *testing.T) {
	for ids, want := range map[string]struct {
		id       string
		majority bool
		err      error
	}{
		"a": {"a", true, nil}, "b,a,a": {"a", true, nil}, "a,": {"a", false, nil}, ",": {},
		"a,b": {err: ErrMixed}, "a,a,b,,": {err: ErrMixed},
	} {
		if id, majority, err := Choose(strings.Split(ids, ",")); id != want.id || majority != want.majority || !errors.Is(err, want.err) {
			t.Errorf("%s: got %q, %t, %v, want %v", ids, id, majority, err, want)
		}
	}
}

func TestFollow_NeedsAllServersAndTheLongestTTL(t *testing.T) {
	for ttl, wait := range map[time.Duration]time.Duration{time.Second: lock.DefaultTTL, time.Hour: time.Hour} {
		virtualtime.Test(t, func(t *testing.T) {
			var p Pin
			follows := func(ids string) bool { return p.Follow(strings.Split(ids, ",")) }
			p.Set("old")
			p.Hold(new(int), ttl, func(error) {})
			p.Hold(new(int), time.Second, func(error) {})
			p.Miss()
			time.Sleep(wait)
			if p.Check("old") != nil || follows("new") {
				t.Fatal("left a cluster that answers")
			}
			p.Miss()
			time.Sleep(wait - 1)
			if p.Miss(); follows("new") || !errors.Is(p.Check("new"), ErrForeign) {
				t.Fatalf("followed before %v", wait)
			}
			time.Sleep(time.Nanosecond)
			if follows("new,new,") || follows("new,new,other") || follows(",") {
				t.Fatal("followed without all servers")
			}
			if !follows("new,new") || follows("old") || p.Check("new") != nil || p.Check("old") == nil {
				t.Fatalf("%q is pinned, want the new cluster", p.ID())
			}
		})
	}
}

func TestLeft_CountsWhatWasHeldWhenContactEnded(t *testing.T) {
	for steps, want := range map[string]time.Duration{
		"hold release miss":            lock.DefaultTTL,
		"hold miss release miss":       time.Hour,
		"miss hold":                    time.Hour,
		"hold miss release reach miss": lock.DefaultTTL,
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var p Pin
			for step := range strings.FieldsSeq(steps) {
				map[string]func(){
					"hold": func() { p.Hold(t, time.Hour, nil) }, "release": func() { p.Release(t) },
					"miss": p.Miss, "reach": func() { _ = p.Check("") },
				}[step]()
			}
			time.Sleep(7 * time.Second)
			want -= 7 * time.Second
			err := p.Explain(ErrForeign)
			if p.Left() != want || !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), "restart the program, or it follows in "+want.String()) {
				t.Errorf("%s: %v left, want %v: %v", steps, p.Left(), want, err)
			}
		})
	}
}

func TestFollow_TellsHoldersOnlyIfAllAddressesLeadToOneOther(t *testing.T) {
	var p Pin
	var told []error
	p.Set("old")
	p.Hold(t, time.Hour, func(err error) { told = append(told, err) })
	p.Follow([]string{"new"}) // ours is reachable
	p.Miss()
	for _, ids := range []string{"new,", "new,other", "new,old", "old,old"} {
		p.Follow(strings.Split(ids, ","))
	}
	p.FollowMember(1, "new", 2)
	_ = p.Check("old")
	p.FollowMember(2, "new", 2)
	p.FollowMember(2, "new", 2)
	if len(told) > 0 {
		t.Fatalf("told too early: %v", told)
	}
	if p.FollowMember(1, "new", 2) || len(told) != 1 || !errors.Is(told[0], driver.ErrSessionEnded) {
		t.Errorf("%q is pinned, and the holder was told %v", p.ID(), told)
	}
}

func TestLeases_OnlyLiveOnesOfThePinnedCluster(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var p Pin
		want := func(ids ...int64) {
			t.Helper()
			if got := p.Leases(); !slices.Equal(got, ids) {
				t.Errorf("got %v, want %v", got, ids)
			}
		}
		for id := range int64(7) {
			p.AddLease(id, time.Duration(id)*time.Minute)
		}
		p.RemoveLease(5)
		want(6, 4, 3, 2)
		p.Miss()
		time.Sleep(3 * time.Minute)
		want(6, 4)
		p.Follow([]string{"new"})
		want()
	})
}

func TestUpdate_LateAnswer_ChangesNothing(t *testing.T) {
	var p Pin
	p.Set("first")
	p.Update("first", "third")
	p.Update("first", "second")
	if p.ID() != "third" {
		t.Errorf("%q is pinned", p.ID())
	}
}

// answer is that of a server. The server "-" takes a minute.
type answer string

func (a answer) Identity() string { return string(a) }

func TestPoll_WaitsUntilTheRestCannotOutvote(t *testing.T) {
	for _, c := range []struct {
		servers string
		quorum  Quorum
		want    time.Duration
	}{{"aa-", Most, 0}, {"a-", Most, TieWait}, {"ab-", Most, time.Minute}, {"aa-", All, time.Minute}} {
		virtualtime.Test(t, func(t *testing.T) {
			began := time.Now()
			Poll(len(c.servers), c.quorum, func(i int) answer {
				if c.servers[i] == '-' {
					time.Sleep(time.Minute)
				}
				return answer(c.servers[i : i+1])
			})
			if took := time.Since(began); took != c.want {
				t.Errorf("%+v took %v", c, took)
			}
			time.Sleep(time.Minute)
		})
	}
}
