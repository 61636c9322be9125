//go:build unix

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func holdAs(t *testing.T, l lock.Locker, owner string, opts ...lock.Option) *lock.Handle {
	t.Helper()
	h, err := l.TryAcquire(t.Context(), "n", append(opts, lock.Owner(owner))...)
	expect.OK(t, err)
	return h
}

func TestBreakOwner_NoMatch_RevokesNothing(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	mustPrint(t, exitcode.Free, "n is not held", "break", "--url", url, "--owner=run 1", "n")
	holdAs(t, rival(t, url), "run 10")
	mustPrint(t, exitcode.Held, "held by run 10, not by run 1", "break", "--url", url, "--owner=run 1", "n")
	mustPrint(t, exitcode.Misuse, "--owner", "break", "--url", url, "--yes", "--owner=", "n")
	mustPrint(t, exitcode.Misuse, "at most 256", "break", "--url", url, "--owner="+strings.Repeat("x", 257), "n")
	mustPrint(t, 0, `"state":"held"`, "status", "--json", "--url", url, "n")
}

func TestBreakOwner_DuringAMove_LeavesOthers(t *testing.T) {
	t.Parallel()
	url := "redis://" + testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr()
	old, other := rival(t, url+"/1"), holdAs(t, rival(t, url+"/2"), "run 2")
	for _, order := range [][2]string{{"/1", "/2"}, {"/2", "/1"}} {
		ticket, err := holdAs(t, old, "run 1", lock.Detachable()).Detach(expect.Context(t), time.Hour)
		expect.OK(t, err)
		step := start(t, url+"/1?ttl=6s", "--ticket", ticket, "--", "sh", "-c", "echo ready; exec sleep 600")
		step.expect("ready")
		mustPrint(t, 0, "revoked from run 1", "break", "--url", url+order[0], "--second-url", url+order[1], "--owner=run 1", "n")
		step.mustEnd(exitcode.Lost)
		mustPrint(t, exitcode.Free, "", "status", "--url", url+"/1", "n")
		expect.OK(t, other.Extend(expect.Context(t), other.TTL()))
	}
}
