//go:build unix

package e2e

import (
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

const (
	firstDay  = "2026-01-01T00:00:00Z"
	secondDay = "2026-01-02T00:00:00Z"
)

// daily returns the arguments for a script that runs once per day, at the given time.
func daily(at, script string, flags ...string) []string {
	return append(flags, "--once-per=1d", "--scheduled="+at, "n", "--", "sh", "-c", script)
}

func TestRunOncePer_OnlySuccessCounts(t *testing.T) {
	t.Parallel()
	url := fileURL(t) + "?min_hold=1h"
	const show = `echo "$LOCK_PERIOD,${LOCK_PREVIOUS-unset},${LOCK_TOKEN:+token}"`
	start(t, url, daily(firstDay, "exit 3")...).mustEnd(3)

	stopped := start(t, url, daily(firstDay, `trap "exit 0" TERM; echo ready; while :; do sleep 0.01; done`)...)
	stopped.expect("ready")
	start(t, url, daily(firstDay, "true")...).mustEnd(exitcode.Held)
	start(t, url, daily(firstDay, "true", "--rerun", "-E=9")...).mustEnd(9)
	next := startWith(t, withEnv("LOCK_PREVIOUS=outer"), url, daily("2026-01-01T12:00:00Z", show, "--wait=1m")...)
	stopped.signal(syscall.SIGTERM)
	stopped.mustEnd(0)
	next.expect(firstDay + ",,token")
	next.mustEnd(0)

	done := start(t, url, daily(firstDay, "false")...)
	done.mustEnd(0)
	oneHumanLine(t, done.errors(), "skipped", firstDay)
	if code, stderr := run(t, url, daily(firstDay, "false", "-q")...); code != 0 || stderr != "" {
		t.Errorf("-q: exit code %d, %q", code, stderr)
	}
	for _, c := range []struct{ at, flag, want string }{
		{secondDay, "-q", secondDay + "," + firstDay + ",token"},
		{firstDay, "--rerun", firstDay + "," + secondDay + ",token"},
	} {
		p := start(t, url, daily(c.at, show, c.flag)...)
		p.expect(c.want)
		p.mustEnd(0)
	}
	startWith(t, withEnv("LOCK_PERIOD=outer"), fileURL(t), "n", "--", "sh", "-c", `echo "${LOCK_PERIOD-unset}"`).expect("unset")
}

func TestRunOncePer_RecordInTheFuture(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	l := rival(t, url)
	for _, c := range []struct {
		ahead time.Duration
		code  int
	}{{time.Minute, 0}, {24*time.Hour + 10*time.Minute, exitcode.Missed}, {72 * time.Hour, exitcode.Missed}} {
		at := time.Now().Add(c.ahead).Truncate(24 * time.Hour)
		if err := once.Do(expect.Context(t), l, "n", at, func(context.Context, once.Run) error { return nil }); err != nil {
			t.Fatal(err)
		}
		code, stderr := run(t, url, daily(firstDay, "false", "-q")...)
		if code != c.code || strings.Contains(stderr, "interlock forget --url "+url+" n\n") != (c.code != 0) {
			t.Errorf("%v ahead: exit code %d, %q", c.ahead, code, stderr)
		}
	}
}

func TestRunOncePer_RecordIsRefused(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	p := start(t, server.URL(), daily(firstDay, "echo ready; cat")...)
	p.expect("ready")
	admin := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer admin.Close()
	if err := admin.Do(t.Context(), "acl", "setuser", "default", "-set", "-hset").Err(); err != nil {
		t.Fatal(err)
	}
	p.closeInput()
	if p.mustEnd(exitcode.Unavailable); !strings.Contains(p.errors(), "may run again") {
		t.Errorf("standard error: %s", p.errors())
	}
}

func TestSkipIfDone_MarkerIsRefused_Fails(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	p := start(t, server.URL(), "--skip-if-done=1h", "n", "--", "sh", "-c", "echo ready; cat")
	p.expect("ready")
	admin := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer admin.Close()
	expect.OK(t, admin.Do(t.Context(), "acl", "setuser", "default", "resetkeys", "~interlock:{n}*").Err())
	p.closeInput()
	if p.mustEnd(exitcode.Unavailable); !strings.Contains(p.errors(), "may run again") {
		t.Errorf("standard error: %s", p.errors())
	}
}

func TestRunOncePer_Mistakes(t *testing.T) {
	t.Parallel()
	for flags, says := range map[string]string{
		"--once-per=1h":                                         "missing store URL",
		"--url=memory://x --rerun":                              "require --once-per",
		"--url=memory://x --once-per=1h --slots=2":              "--slots",
		"--url=memory://x --once-per=1h --min-hold=1s":          "--min-hold",
		"--url=memory://x --once-per=1h --skip-if-done=1s":      "--skip-if-done",
		"--url=memory://x --once-per=1h --scheduled=2999-01-01": "future",
		"--url=memory://x?min_hold=5 --once-per=1h":             "unit",
	} {
		mustPrint(t, exitcode.Misuse, says, strings.Fields("run "+flags+" n -- true")...)
	}
}
