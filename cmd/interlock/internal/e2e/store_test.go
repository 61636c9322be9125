//go:build unix

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/environ"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func withEnv(env ...string) func(*exec.Cmd) {
	return func(c *exec.Cmd) {
		c.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool {
			return strings.HasPrefix(v, "LOCK_URL=") || strings.HasPrefix(v, "LOCK_SECOND_URL=") || environ.StrayParameter([]string{v}) != ""
		}), env...)
	}
}

func TestRun_NoURL_IsRefused(t *testing.T) {
	t.Parallel()
	// As nobody, a run that chose a store by itself could not touch root's directory.
	asNobody := func(c *exec.Cmd) {
		withEnv("HOME=/nonexistent")(c)
		if os.Getuid() == 0 {
			expect.OK(t, errors.Join(os.Chmod(filepath.Dir(program), 0o755), os.Chmod(program, 0o755)))
			c.Dir, c.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		}
	}
	p := startWith(t, asNobody, "", "n", "--", "true")
	p.mustEnd(exitcode.Misuse)
	oneHumanLine(t, p.errors(), "missing store URL", "--url file://")
}

// script runs a line as cron does, with interlock in $0, and returns its output and exit code.
func script(t *testing.T, line string, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", line, program}, args...)...)
	withEnv("HOME=" + t.TempDir())(cmd)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func TestStoreURL_EmptyOrSplit(t *testing.T) {
	t.Parallel()
	const job = " n -- echo RAN"
	lines := map[string]string{
		`LOCK_URL=" " "$0" run` + job:                                                                  "LOCK_URL is empty",
		`LOCK_URL='""' "$0" run` + job:                                                                 "LOCK_URL is empty",
		`LOCK_URL=memory://x "$0" run --url ""` + job:                                                  "--url is empty",
		`LOCK_URL=memory://x "$0" status --url "''" n`:                                                 "--url is empty",
		`LOCK_URL=memory://x "$0" bench --url ""`:                                                      "empty",
		`LOCK_URL=memory://x?prefix=shop&ttl=15s "$0" run -q` + job:                                    `"ttl"`,
		`LOCK_URL=memory://x?ttl=15s&sslmode=require "$0" run` + job:                                   `"sslmode"`,
		`LOCK_URL=memory://x?ttl=15s&dial_timeout=1s "$0" list`:                                        `"dial_timeout"`,
		`LOCK_URL=memory://x?w=majority&appName=shop "$0" run` + job:                                   `"appName"`,
		`"$0" run --url memory://x m -- env LOCK_URL= "$0" run` + job:                                  "LOCK_URL is empty",
		`"$0" run --url memory://x --url memory://y` + job:                                             "--url is repeated",
		`export LOCK_URL=memory://x; LOCK_SECOND_URL=memory://y?ttl=9s&fencing=counter "$0" run` + job: `"fencing"`,
		`"$0" run --url memory://x?prefix=shop&ttl=15s true; wait $!`:                                  "in quotes",
	}
	for _, command := range []string{"run" + job, "status n", "list", "watch n", "break -y n", "doctor", "bench", "torture"} {
		lines[`LOCK_URL= "$0" `+command] = "LOCK_URL is empty"
	}
	for line, says := range lines {
		if out, code := script(t, line); code != exitcode.Misuse || !strings.Contains(out, says) || strings.Contains(out, "RAN") {
			t.Errorf("%s: exit code %d, want %d and %q: %s", line, code, exitcode.Misuse, says, out)
		}
	}
}

func TestStoreURL_NestedRunsKeepTheirStore(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--user", "app", "on", ">XZQ", "~*", "&*", "+@all"}})
	for _, line := range []string{
		`LOCK_URL=" " "$0" run --url "$1" n -- "$0" run n -- true`,
		`prefix=/usr "$0" run --url "$1" n -- "$0" run n -- true`,
		`LOCK_URL="$1" "$0" run n -- sh -c '"$0" run --url "$LOCK_URL" n -- true' "$0"`,
	} {
		if out, code := script(t, line, "redis://app:XZQ@"+server.Addr()); code != exitcode.Held {
			t.Errorf("%s: exit code %d, want %d: %s", line, code, exitcode.Held, out)
		}
	}
}

func TestNestedRunInheritsTheStore(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--user", "app", "on", ">XZQ", "~*", "&*", "+@all"}})
	url := "redis://app:XZQ@" + server.Addr()
	// The innermost run meets the outermost one's lock.
	nested := []string{"n", "--", "sh", "-c", `env | grep XZQ && exit 9; "$0" run m -- "$0" run n -- true`, program}
	startWith(t, withEnv("LOCK_URL="+url), "", nested...).mustEnd(exitcode.Held)
	startWith(t, withEnv(), url, nested...).mustEnd(exitcode.Held)
	startWith(t, withEnv(), fileURL(t), nested...).mustEnd(exitcode.Held)
	// A --url in between does not replace LOCK_URL.
	startWith(t, withEnv("LOCK_URL="+url), "", "n", "--", program, "run", "--url", "memory://other", "m", "--", program, "run", "n", "--", "true").mustEnd(exitcode.Held)

	p := start(t, url, "--export-url", "n", "--", "printenv", "LOCK_URL")
	p.expect(url)
	p.mustEnd(0)

	p = startWith(t, withEnv(), url, "n", "--", "sh", "-c", "env | grep ^INTERLOCK_PARENT")
	p.mustEnd(0)
	late := startWith(t, withEnv(p.line(), p.line()), "", "n", "--", "true")
	late.mustEnd(exitcode.Misuse)
	oneHumanLine(t, late.errors(), "--export-url")
}

func mustPrint(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	if out, errOut, got := look(t, args...); got != code || !strings.Contains(out+errOut, text) {
		t.Errorf("interlock %q: exit code %d, want %d and %q:\n%s%s", args, got, code, text, out, errOut)
	}
}

func TestLockerParametersInEveryCommand(t *testing.T) {
	const url = "memory://x?ttl=20s&grace=1m&min_hold=1m&max_hold=1h&owner=me&token_base=5&renew=false"
	mustPrint(t, 0, "no problems found", "doctor", url)
	mustPrint(t, exitcode.Findings, "TTL 1ms", "doctor", "memory://x?ttl=1ms")
	mustPrint(t, exitcode.Misuse, "unit", "doctor", "memory://x?ttl=1")
	if t.Failed() {
		return // the others would wait for min_hold
	}
	mustPrint(t, exitcode.Free, "not held", "status", "--url", url, "n")
	out, errOut, code := look(t, "bench", "--url", url, "--rounds=0", "--callers=0", "--for=1ms")
	if code != 0 {
		t.Errorf("bench: exit code %d: %s", code, errOut)
	}
	checkRows(t, out, `with tokens FIGURE`)
	mustPrint(t, 0, "no violation", "torture", "--url", url, "--for=1s")
}

func TestQuotedURLInEveryCommand(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--user", "app", "on", ">XZQ", "~*", "&*", "+@all"}})
	plain := "valkey://app@" + server.Addr() + "?password=XZQ&max_hold=1h"
	url := "\uFEFF\"" + plain + "\"\r\n"
	for _, c := range []struct {
		code int
		args []string
	}{
		{exitcode.Held, []string{"run", "--json", "--url", url, "n", "--", "sh", "-c", `env | grep XZ[Q]; "$0" run n -- true`, program}},
		{exitcode.Free, []string{"status", "--url", url, "n"}},
		{exitcode.Findings, []string{"doctor", url}},
		{0, []string{"bench", "--url", url, "--rounds=1", "--for=1ms"}},
		{0, []string{"torture", "--url", url, "--for=2s", "--seed=7"}},
	} {
		if out, errOut, code := look(t, c.args...); code != c.code || strings.Contains(out+errOut, "XZQ") {
			t.Errorf("%s: exit code %d, want %d and no password:\n%s%s", c.args[0], code, c.code, out, errOut)
		}
	}
	start(t, url, "--export-url", "n", "--", "printenv", "LOCK_URL").expect(plain)
}

func TestInspectingCreatesNothing(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "locks")
	url := "file://" + dir
	look(t, "doctor", url)
	mustPrint(t, exitcode.Free, "not held", "status", "--url", url, "n")
	mustPrint(t, 0, "no locks held", "list", "--url", url)
	mustPrint(t, exitcode.Free, "not held", "break", "--yes", "--url", url, "n")
	if _, err := os.Stat(dir); err == nil {
		t.Error("the directory was created")
	}
}

func TestDoctorNamesSkippedChecks(t *testing.T) {
	server := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{
		"--appendonly", "yes", "--user", "app", "on", ">XZQ", "~*", "&*", "+@all", "-config",
	}})
	mustPrint(t, 0, "? not checked", "doctor", "redis://app:XZQ@"+server.Addr())
}

func TestBreakEndsMinHold(t *testing.T) {
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	start(t, url, "--min-hold=1h", "n", "--", "true").mustEnd(0)
	mustPrint(t, 0, "revoked from", "break", "--yes", "--url", url, "n")
	start(t, url, "n", "--", "true").mustEnd(0)
}

// On files the process stays for --min-hold, and break ends that.
func TestBreakEndsTheWaitForMinHold(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	p := start(t, url, "--ttl=3s", "--skip-if-done=1h", "n", "--", "echo", "ran")
	p.expect("ran")
	start(t, url, "--skip-if-done=1h", "--wait=1m", "n", "--", "false").mustEnd(0)
	mustPrint(t, 0, "revoked from", "break", "--yes", "--url", url, "n:done")
	p.mustEnd(0)
	start(t, url, "--skip-if-done=1h", "n", "--", "false").mustEnd(1)
}

func TestStoreWarningsReachStandardError(t *testing.T) {
	url := testserver.NeedEtcd(t, testserver.EtcdOptions{}).URL() + "?auto_sync_interval=30s"
	mustPrint(t, 0, "interlock: warning: ", "run", "--url", url, "n", "--", "true")
	mustPrint(t, 0, `"WARN"`, "run", "--json", "--url", url, "n", "--", "true")
	mustPrint(t, exitcode.Free, "interlock: warning: ", "status", "--url", url, "n")
}

func TestMySQL_Long(t *testing.T) {
	url := "mysql://root@" + testserver.NeedMariaDB(t).Addrs()[0]
	testExclusion(t, url)
	p := start(t, url, "n", "--", "sh", "-c", "echo ready; read x")
	p.expect("ready")
	mustPrint(t, 0, "held", "status", "--url", url, "n")
	mustPrint(t, exitcode.Misuse, "KILL", "break", "--yes", "--url", url, "n")
	mustPrint(t, exitcode.Misuse, "mysql", "list", "--url", url)
	mustPrint(t, exitcode.Misuse, "token", "bench", "--url", url+"?token_base=1")
	p.closeInput()
	p.mustEnd(1)

	start(t, url, "--skip-if-done=1h", "job", "--", "echo", "ran").expect("ran")
	start(t, url, "--skip-if-done=1h", "--wait=1m", "job", "--", "false").mustEnd(0)

	mustPrint(t, 0, "mysql", "doctor", url)
	mustPrint(t, 0, "Recovery", "bench", "--url", url, "--rounds=1", "--for=1ms", "--ttl=10s")
	mustPrint(t, 0, "no violation", "torture", "--url", url, "--for=2s", "--seed=7")
}

func TestInspecting_NothingFound_NamesThePrefix(t *testing.T) {
	url := fileURL(t)
	take(t, rival(t, url+"?prefix=shop"), "n")
	for _, args := range [][]string{{"list"}, {"status", "n"}, {"break", "--yes", "n"}, {"forget", "n"}} {
		for query, want := range map[string]string{"": "the default prefix", "?prefix=shoq": `the prefix "shoq"`} {
			out, errOut, _ := look(t, append(args, "--url", url+query)...)
			if !strings.Contains(errOut, want) || strings.Contains(out, "prefix") {
				t.Errorf("%v%s printed %q and %q, want %s on standard error", args, query, out, errOut, want)
			}
		}
	}
	for _, args := range [][]string{{"list", "--url", url + "?prefix=shop"}, {"status", "--url", url + "?prefix=shop", "n"}, {"list", "--json", "--url", url}} {
		if _, errOut, _ := look(t, args...); errOut != "" {
			t.Errorf("%v printed %q", args, errOut)
		}
	}
}
