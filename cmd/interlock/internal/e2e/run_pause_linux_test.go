package e2e

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

func TestRunOncePer_Pause_DelaysAWaitingRunButNotAPerson(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	for range 5 {
		start(t, url, rarely("exit 3")...).mustEnd(3)
	}

	waiting := startWith(t, func(cmd *exec.Cmd) { cmd.Stderr = cmd.Stdout }, url, rarely("echo ran", "--wait=forever")...)
	if line := waiting.line(); !strings.Contains(line, "keeps failing") {
		t.Errorf("a waiting run printed %q", line)
	}

	_, terminal := openPTY(t)
	startWith(t, func(cmd *exec.Cmd) { cmd.Stdin = terminal }, url, rarely("exit 4")...).mustEnd(4)

	waiting.signal(syscall.SIGTERM)
	waiting.mustEnd(128 + int(syscall.SIGTERM))
}
