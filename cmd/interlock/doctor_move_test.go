//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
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

func TestDoctor_AdvisedBase_KeepsTokensGrowing(t *testing.T) {
	t.Parallel()
	with := func(url, param string) string {
		if strings.Contains(url, "?") {
			return url + "&" + param
		}
		return url + "?" + param
	}
	redis := with(testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL(), "fencing=counter")
	old, last := redis, int64(0)
	for _, next := range []string{testserver.NeedEtcd(t, testserver.EtcdOptions{}).URL(), testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL(), redis} {
		out, errOut, _ := look(t, "doctor", "--json", "--url", old, "--second-url", next)
		var advice moveFinding
		for line := range strings.Lines(out) {
			if err := json.Unmarshal([]byte(line), &advice); err != nil {
				t.Fatal(err)
			}
		}
		next = with(next, fmt.Sprint("token_base=", advice.TokenBase))
		if again, _, _ := look(t, "doctor", "--url", old, "--second-url", next); !strings.Contains(again, "token_base suffices") {
			t.Fatalf("after the advice\n%s%s\ndoctor says\n%s", out, errOut, again)
		}
		for _, step := range []stores{{old, next}, {next, old}, {next, ""}} {
			out, errOut, _ := look(t, "run", "--url", step.url, "--second-url", step.second, t.Name(), "--", "printenv", "LOCK_TOKEN")
			token, _ := strconv.ParseInt(strings.TrimSpace(out), 10, 64)
			if token <= last {
				t.Fatalf("%v: token %d after %d: %s", step, token, last, errOut)
			}
			last = token
		}
		old = next
	}
}

func TestDoctor_SecondURL_ChecksWhatWasAsked(t *testing.T) {
	t.Parallel()
	const doctor = `LOCK_SECOND_URL="memory://y?ttl=9s&token_base=4000000000000000" "$0" doctor `
	mustScript(t, 0, "ttl is set only in the second URL", doctor+"--url memory://x")
	mustScript(t, exitFindings, "different values for ttl", doctor+"--url memory://x?ttl=8s")
	mustScript(t, exitFindings, "typo has no record", doctor+"memory://x typo")
	mustScript(t, 0, "only the stores that are listed", doctor+"memory://x memory://y")
	mustScript(t, exitMisuse, "one URL", doctor+"memory://x memory://z job")
	redis := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{}).Addr()
	mustPrint(t, exitFindings, "same store", "doctor", "--url", redis, "--second-url", redis+"/0")
	dir := filepath.Join(t.TempDir(), "locks")
	if out, _ := script(t, doctor+`--url "file://$1" job`, dir); !strings.Contains(out, "suffices") {
		t.Errorf("the base was not checked:\n%s", out)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the directory was created")
	}
}
