package clusterpin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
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
			p.UseTTL(ttl)
			p.UseTTL(time.Second)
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
