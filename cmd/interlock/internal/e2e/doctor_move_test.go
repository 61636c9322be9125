//go:build unix

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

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
		var advice struct {
			TokenBase int64 `json:"token_base"`
		}
		for line := range strings.Lines(out) {
			if err := json.Unmarshal([]byte(line), &advice); err != nil {
				t.Fatal(err)
			}
		}
		next = with(next, fmt.Sprint("token_base=", advice.TokenBase))
		if again, _, _ := look(t, "doctor", "--url", old, "--second-url", next); !strings.Contains(again, "token_base suffices") {
			t.Fatalf("after the advice\n%s%s\ndoctor says\n%s", out, errOut, again)
		}
		if !strings.Contains(out, "token_base is missing") {
			t.Errorf("doctor does not miss the base:\n%s", out)
		}
		for _, step := range []stores{{old, next}, {old, ""}, {next, old}, {old, next}, {next, ""}} {
			out, errOut, _ := look(t, "run", "--url", step.url, "--second-url", step.second, t.Name(), "--", "printenv", "LOCK_TOKEN")
			token, _ := strconv.ParseInt(strings.TrimSpace(out), 10, 64)
			if token <= last {
				t.Fatalf("%v: token %d after %d: %s", step, token, last, errOut)
			}
			last = token
		}
		if out, _, _ := look(t, "doctor", "--url", next, "--second-url", old); !strings.Contains(out, "move back") {
			t.Errorf("doctor does not recognize step 2:\n%s", out)
		}
		old = next
	}
}

func TestMove_ToolsWithTheURLsOfStep2_DoNotSwitchTheTokens(t *testing.T) {
	t.Parallel()
	redis := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	old, bare := redis+"?fencing=counter", redis+"/1?fencing=counter"
	advisedBase := func() string {
		out, _, _ := look(t, "doctor", "--url", old, "--second-url", bare)
		return regexp.MustCompile(`token_base=\d+`).FindString(out)
	}
	base := advisedBase()
	next := bare + "&" + base
	hasSwitched := func() bool {
		out, _, _ := look(t, "doctor", "--url", old, "--second-url", next)
		return strings.Contains(out, "tokens come from the second URL")
	}
	mustPrint(t, 0, "", "run", "--url", old, "--once-per", "1h", "job", "--", "true")
	const step2 = `LOCK_URL=$1 LOCK_SECOND_URL=$2 "$0" `
	mustScript(t, 0, "copied", step2+"copy-records job", next, old)
	for _, tool := range []string{"doctor job", "status job", "list", "forget job"} {
		if out, code := script(t, step2+tool, next, old); code > 1 || hasSwitched() {
			t.Fatalf("%s has failed, or switched the tokens: exit code %d\n%s", tool, code, out)
		}
	}
	mustScript(t, 0, "", step2+"run job -- true", next, old)
	if !hasSwitched() || advisedBase() == base {
		t.Errorf("after a job's lock, doctor does not report the switch, or gives another service %s too", base)
	}
}

func TestDoctor_TokensHaveSwitchedToFirstURL_ExitsWithZero(t *testing.T) {
	t.Parallel()
	old, third := "file://"+t.TempDir(), "file://"+t.TempDir()
	next := "file://" + t.TempDir() + "?token_base=4000000000000000"
	mustPrint(t, exitcode.Findings, "token_base is missing", "doctor", "--url", next, "--second-url", old)
	mustPrint(t, 0, "", "run", "--url", next, "--second-url", old, "job", "--", "true")
	mustPrint(t, 0, "move back", "doctor", "--url", next, "--second-url", old)
	mustPrint(t, exitcode.Findings, "token_base is missing", "doctor", "--url", next, "--second-url", third)
}

func TestDoctor_MoveWithALimit_NamesIt(t *testing.T) {
	t.Parallel()
	mustPrint(t, exitcode.Findings, "maximum", "doctor", "--url", "memory://x?token_base=9223372036854775000", "--second-url", "memory://y")
	mustScript(t, exitcode.Unavailable, "#leave-a-dead-store", `"$0" doctor --url redis://127.0.0.1:1 --second-url memory://y`)
	postgres := testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
	mustPrint(t, exitcode.Findings, "neither store keeps records", "doctor", "--url", postgres, "--second-url", postgres+"&prefix=new")
}

func TestDoctor_SecondURL_ChecksWhatWasAsked(t *testing.T) {
	t.Parallel()
	const doctor = `LOCK_SECOND_URL="memory://y?ttl=9s&token_base=4000000000000000" "$0" doctor `
	mustScript(t, 0, "ttl is set only in the second URL", doctor+"--url memory://x")
	mustScript(t, exitcode.Findings, "different values for ttl", doctor+"--url memory://x?ttl=8s")
	mustScript(t, exitcode.Findings, "typo has no record", doctor+"memory://x typo")
	mustScript(t, 0, "only the stores that are listed", doctor+"memory://x memory://y")
	mustScript(t, exitcode.Misuse, "one URL", doctor+"memory://x memory://z job")
	redis := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{}).Addr()
	mustPrint(t, exitcode.Findings, "same store", "doctor", "--url", redis, "--second-url", redis+"/0")
	dir := filepath.Join(t.TempDir(), "locks")
	if out, _ := script(t, doctor+`--url "file://$1" job`, dir); !strings.Contains(out, "suffices") {
		t.Errorf("the base was not checked:\n%s", out)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the directory was created")
	}
}
