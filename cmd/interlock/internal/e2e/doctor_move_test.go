//go:build unix

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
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
