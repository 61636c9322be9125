//go:build unix

package main

import (
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestJudgeTokens_EachStep_GivesItsAdvice(t *testing.T) {
	clock, counter, based := tokenSample{token: 1798e12}, tokenSample{token: 7}, tokenSample{19e14 + 7, 19e14}
	for name, c := range map[string]struct {
		first, second tokenSample
		base          int64
		problem       bool
		says          string
	}{
		"no base yet":            {clock, counter, 19e14, false, "before you exchange"},
		"a day later":            {tokenSample{token: clock.token + 864e8}, counter, 19e14, false, "before you exchange"},
		"the advised base":       {clock, based, 0, false, "suffices"},
		"a year later":           {tokenSample{token: clock.token + 365*864e8}, based, 0, false, "suffices"},
		"a small base":           {clock, tokenSample{1007, 1000}, 19e14, true, "too small"},
		"a base for one day":     {clock, tokenSample{clock.token + 864e8, clock.token + 864e8 - 7}, 19e14, true, "safely"},
		"exchanged, or way back": {based, clock, 21e14, false, "change nothing"},
		"exchanged without base": {counter, clock, 0, false, "token_base=1900000000000000 in it now"},
		"two clocks":             {clock, tokenSample{token: clock.token - 5}, 19e14, true, "safely"},
		"overflow":               {tokenSample{math.MaxInt64, math.MaxInt64 - 7}, counter, 0, true, "maximum"},
	} {
		if f := judgeTokens(c.first, c.second); f.TokenBase != c.base || f.Note == c.problem || !strings.Contains(f.What+f.Mend, c.says) {
			t.Errorf("%s: got %+v, want %+v", name, f, c)
		}
	}
}

func TestLacks_WeakerStore_NamesEachDifference(t *testing.T) {
	strong := driver.Traits{Guarantees: lock.Guarantees{
		Fencing: lock.FencingConsensus, MinTTL: time.Second, MaxTTL: time.Hour, Survives: driver.FaultRestart | driver.FaultClock,
		FIFO: true, Shared: true, Slots: true, Extend: true, Records: true, Detach: true, Watch: true,
	}}
	weak := driver.Traits{TTLStep: time.Second, Guarantees: lock.Guarantees{
		Backend: "file", Fencing: lock.FencingVolatile, Ends: lock.EndsProcess, MinTTL: 2 * time.Second, MaxTTL: time.Minute, Survives: driver.FaultRestart,
	}}
	want := []string{
		"consensus", "faults: clock jump", "other hosts", "records", "tickets", "read-write", "semaphores", "FIFO",
		"below 2s", "above 1m", "multiple of 1s", "Extend", "grace", "min_hold", "Watch",
	}
	if got := lacks(weak, strong); !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := slices.Concat(lacks(strong, weak), lacks(weak, weak)); len(got) > 0 {
		t.Errorf("a store that is no weaker lacks %q", got)
	}
}

func TestDoctor_NameWithReplicaAndDeadMaster_IsFinding(t *testing.T) {
	master := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	_, port, err := net.SplitHostPort(testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: master}).Addr())
	expect.OK(t, err)
	dns.Set("redis.test", "127.0.0.2", "127.0.0.1")
	e := examined{url: "redis://redis.test:" + port}
	if all, err := e.checkUp(expect.Context(t)); err != nil || !hasProblem(all) || !strings.Contains(all[0].What, "is a replica") {
		t.Errorf("got %+v and %v, want the replica as a problem", all, err)
	}
}
