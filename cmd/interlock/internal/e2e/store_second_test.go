//go:build unix

package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// mustScript is script for a line that must exit with code, print says, and show no password.
func mustScript(t *testing.T, code int, says, line string, args ...string) {
	t.Helper()
	if out, got := script(t, line, args...); got != code || !strings.Contains(out, says) || strings.Contains(out, "XZQ") {
		t.Errorf("%s %q: exit code %d, want %d, %q and no password:\n%s", line, args, got, code, says, out)
	}
}

func TestSecondURL_HolderOnlyThere_IsSeen(t *testing.T) {
	t.Parallel()
	first, second := fileURL(t), fileURL(t)
	take(t, rival(t, second+"?owner=rival"), "n")
	for _, line := range []string{
		`"$0" run --url "$1" --second-url "$2" n -- true`,
		`LOCK_URL=$1 LOCK_SECOND_URL=$2 "$0" run n -- true`,
		`LOCK_SECOND_URL=$2 "$0" run --url "$1" --once-per 1h n -- true`,
		`LOCK_SECOND_URL=$2 "$0" run --url "$1" --second-url "" n -- true`,
		`LOCK_SECOND_URL=memory://x "$0" run --url "$1" --second-url "$2" n -- true`,
	} {
		mustScript(t, exitcode.Held, "rival", line, first, second)
	}
	for _, command := range []string{"status n", "list"} {
		mustScript(t, 0, "rival", `LOCK_SECOND_URL=$2 "$0" `+command+` --url "$1"`, first, second)
	}
}

func TestSecondURL_Empty_MeansOneStore(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"run --second-url= n -- true", "list --second-url=", "doctor --second-url=", "acquire --second-url= --for 1h n"} {
		mustScript(t, 0, "", `LOCK_URL=memory://x LOCK_SECOND_URL='"" ' "$0" `+command)
	}
	mustScript(t, 0, "[]", `LOCK_URL=memory://x LOCK_SECOND_URL= "$0" run n -- sh -uc 'echo "[$LOCK_SECOND_URL]"'`)
}

func TestSecondURL_Mistake_IsReportedWithoutPassword(t *testing.T) {
	t.Parallel()
	const away = "redis://app:XZQ@127.0.0.1:1"
	for _, command := range []string{"run n -- true", "run --json --once-per 1h n -- true", "status n", "watch n", "break -y n", "forget n", "doctor", "copy-records n"} {
		mustScript(t, exitcode.Misuse, "no first", `LOCK_SECOND_URL=$1 "$0" `+command, away)
		line := `LOCK_URL=memory://x LOCK_SECOND_URL=$1 "$0" ` + command
		mustScript(t, exitcode.Misuse, "same store", line, "memory://x")
		mustScript(t, exitcode.Misuse, "second", line, "redis://app:XZQ/XZQ@127.0.0.1:1")
		mustScript(t, exitcode.Unavailable, "127.0.0.1:1", line, away)
	}
	mustScript(t, exitcode.Misuse, "in quotes", `LOCK_SECOND_URL=memory://y?ttl=9s&token_base=5 "$0" run --url memory://x n -- true`)
}

func TestTicket_DuringMove_IsRefusedButCanBeFinished(t *testing.T) {
	t.Parallel()
	old, next := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL(), fileURL(t)
	ticket, _, _ := look(t, "acquire", "--url", old, "--for=1h", "n")
	const moving = `export LOCK_URL=$2 LOCK_SECOND_URL=$1; `
	for _, command := range []string{"acquire --for 1h m", `run --ticket "$3" -- true`, `extend --for 1h "$3"`, `release "$3"`} {
		mustScript(t, exitcode.Misuse, "LOCK_SECOND_URL= interlock release --url", moving+`"$0" `+command, old, next, ticket)
	}
	mustScript(t, 0, "", moving+`LOCK_SECOND_URL= "$0" release --url "$1" "$3"`, old, next, ticket)
	mustPrint(t, 0, "ilk", "acquire", "--url", old, "--for=1h", "n")
	mustScript(t, 0, "stale", moving+`"$0" break -y n && "$0" run n -- true`, old, next)
}

func TestNestedRun_DuringMove_InheritsBothStores(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Args: []string{"--user", "app", "on", ">XZQ", "~*", "&*", "+@all"}})
	open, secret := "redis://"+server.Addr(), "redis://app:XZQ@"+server.Addr()
	take(t, rival(t, open+"/1"), "on-first")
	take(t, rival(t, open+"/2"), "on-second")
	job := func(flags string) string {
		return ` n -- sh -c 'env | grep "XZ[Q]"; "$0" status ` + flags + ` on-first && "$0" run ` + flags + ` on-second -- true' "$0"`
	}
	for _, urls := range [][2]string{{open, open}, {secret, open}, {open, secret}, {secret, secret}} {
		for _, line := range []string{
			`"$0" run --url "$1" --second-url "$2" m -- "$0" run` + job(""),
			`LOCK_SECOND_URL=$2 "$0" run --url "$1"` + job(""),
			`LOCK_URL=$1 LOCK_SECOND_URL=memory://y "$0" run --second-url "$2"` + job(`--url "$LOCK_URL"`),
			`LOCK_URL=$1 LOCK_SECOND_URL=$2 "$0" run` + job(`--url "$LOCK_URL" --second-url "$LOCK_SECOND_URL"`),
			`LOCK_URL=$1 LOCK_SECOND_URL=$2 "$0" run m -- "$0" run --url memory://x --second-url memory://y` + job(""),
		} {
			mustScript(t, exitcode.Held, "on-second", line, urls[0]+"/1", urls[1]+"/2")
		}
	}

	p := start(t, secret+"/1", "--second-url", secret+"/2", "--export-url", "n", "--", "sh", "-c", `echo "$LOCK_URL $LOCK_SECOND_URL"`)
	p.expect(secret + "/1 " + secret + "/2")
	p.mustEnd(0)

	// Whoever cannot decrypt the second URL must fail, rather than use one store.
	p = startWith(t, withEnv("LOCK_URL="+open), "", "--second-url", secret+"/2", "n", "--", "sh", "-c", `echo "$LOCK_URL"; echo "$LOCK_SECOND_URL"`)
	p.expect(open)
	hidden := p.line()
	p.mustEnd(0)
	mustScript(t, exitcode.Misuse, "--export-url", `LOCK_SECOND_URL=$2 "$0" run --url "$1" n -- true`, open, hidden)
	if _, err := lock.Open(expect.Context(t), hidden); err == nil || !strings.Contains(err.Error(), "export-url") {
		t.Errorf("opening the hidden URL: %v", err)
	}
}

func TestRun_HoldInSecondURL_AppliesAsInFirst(t *testing.T) {
	t.Parallel()
	const line = `"$0" run --url memory://x --second-url "memory://y?$1" `
	mustScript(t, exitcode.Lost, "exceeded --max-hold 100ms", line+"n -- sleep 20", "max_hold=100ms")
	mustScript(t, exitcode.Misuse, "min_hold", line+"--skip-if-done 1s n -- true", "min_hold=1s")
	mustScript(t, 0, "", "exec "+line+"--once-per 1h n -- true", "min_hold=1h")
}

func TestBreak_MinHoldOnBothStores_FreesBoth(t *testing.T) {
	t.Parallel()
	url := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	const moving = `LOCK_URL=$1/1 LOCK_SECOND_URL=$1/2 exec "$0" `
	mustScript(t, 0, "", moving+"run --min-hold 1h n -- true", url)
	mustScript(t, 0, "revoked from", moving+"break -y n", url)
	mustScript(t, 0, "", moving+"run n -- true", url)
}

func TestRerun_CopyHasTheLock_Waits(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	h := take(t, rival(t, url+"?owner=interlock:copy-record"), "n")
	p := startWith(t, func(c *exec.Cmd) { c.Stderr = c.Stdout }, url, "--once-per=1h", "--rerun", "n", "--", "true")
	if line := p.line(); !strings.Contains(line, "waiting for n") {
		t.Fatalf("interlock did not wait: %s", line)
	}
	if err := h.Release(expect.Context(t)); err != nil {
		t.Fatal(err)
	}
	p.mustEnd(0)
}
