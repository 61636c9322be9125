package e2e

import (
	"fmt"
	"testing"
)

// As process 1 of a container interlock inherits orphaned processes, and must reap the
// dead ones.
func TestReapsAsProcess1(t *testing.T) {
	p := startWith(t, asProcess1, fileURL(t),
		"n", "--", "sh", "-c", "for i in 1 2 3 4 5; do (sleep 0.1 &); done; echo left; read end")
	p.expect("left")
	poll(t, "interlock has no child but the guard", func() bool { return len(pids(t, p.cmd.Process.Pid)) <= 1 })
	guard := guardOf(t, p)
	poll(t, "the guard reaps the orphans", func() bool { return len(pids(t, guard)) == 1 })
	fmt.Fprintln(p.input, "end")
	p.mustEnd(0)
}
