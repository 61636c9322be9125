//go:build unix

package e2e

import (
	"strings"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
)

// rarely is daily for a period that does not end during a test.
func rarely(script string, flags ...string) []string {
	return append(flags, "--once-per=1000w", "n", "--", "sh", "-c", script)
}

func TestRunOncePer_FiveFailures_PausesUntilAnOperatorActs(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	for range 4 {
		start(t, url, rarely("exit 3")...).mustEnd(3)
	}
	for range 2 { // these do not count
		stopped := start(t, url, rarely("echo ready; exec cat")...)
		stopped.expect("ready")
		stopped.signal(syscall.SIGTERM)
		stopped.mustEnd(128 + int(syscall.SIGTERM))
	}
	start(t, url, rarely("kill -KILL $$")...).mustEnd(128 + int(syscall.SIGKILL))

	for _, flag := range []string{"-q", "-E=0", "--wait=30s"} {
		code, stderr := run(t, url, rarely("true", flag)...)
		if code != exitcode.Held || !strings.Contains(stderr, "keeps failing") || !strings.Contains(stderr, "add --rerun") {
			t.Errorf("%s: exit code %d, %q", flag, code, stderr)
		}
	}
	start(t, url, rarely("exit 4", "--rerun")...).mustEnd(4)
	mustPrint(t, 0, "removed the failed attempts", "forget", "--url", url, "n")
	start(t, url, rarely("true")...).mustEnd(0)
}
