//go:build unix

package compare

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCompare_CtrlC_StopsTheServers(t *testing.T) {
	data := t.TempDir()
	expect.OK(t, os.Chmod(filepath.Dir(data), 0o755)) // Postgres runs as another user
	cmd := child.Self("TMPDIR=" + data)
	cmd.Args = append(cmd.Args, "-test.run=^TestCompare$", "-html="+filepath.Join(t.TempDir(), "report.html"))
	p, err := child.Start(cmd, nil)
	expect.OK(t, err)
	defer p.Kill()
	expect.Within(t, 3*time.Minute, "the servers have started", func() bool { return strings.Contains(p.Output(), "warm-up") })
	expect.OK(t, p.Signal(os.Interrupt))
	select {
	case <-p.Ended():
	case <-time.After(3 * time.Minute):
		t.Fatalf("it has not ended:\n%s", p.Output())
	}
	if p.Wait() == nil || !strings.Contains(p.Output(), "interrupt") {
		t.Fatalf("want an interruption: %s", p.Why())
	}
	// Linux would kill the servers anyway, but only stopping them removes their data.
	if left, err := os.ReadDir(data); err != nil || len(left) > 0 {
		t.Errorf("the servers' data is left: %v, %v", left, err)
	}
}
