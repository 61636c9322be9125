//go:build unix

// Package compare is what "make compare" runs: storetest.Compare on the five stores.
package compare

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

var (
	page    = flag.String("html", "", "write the report to this file; without it, the program tests itself")
	rounds  = flag.Int("rounds", 0, "number of rounds")
	each    = flag.Duration("for", 0, "duration of each measurement in a round")
	callers = flag.Int("callers", 0, "goroutines in the concurrent measurements")
)

// interruptible is a test whose Context ends at Ctrl-C, so that its cleanup stops the servers.
type interruptible struct {
	testing.TB

	ctx context.Context //nolint:containedctx // as testing.T has one
}

func (t interruptible) Context() context.Context { return t.ctx }

func TestCompare(t *testing.T) {
	if *page == "" {
		testCtrlC(t)
		return
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	t.Cleanup(stop) // not earlier: a second Ctrl-C would leave servers running

	fmt.Fprintln(os.Stderr, "Measuring Redis, Redlock, etcd, ZooKeeper and Postgres for about two minutes.")
	progress := func(what string) { fmt.Fprintln(os.Stderr, " ", what) }
	report := storetest.Compare(interruptible{t, ctx}, evaluate.Options{Rounds: *rounds, For: *each, Callers: *callers, Progress: progress})

	html, err := os.ReadFile(filepath.Join(t.ArtifactDir(), "report.html"))
	expect.OK(t, err)
	expect.OK(t, os.WriteFile(*page, html, 0o644))
	fmt.Fprintf(os.Stdout, "\n%v\nThe servers were local, so your network will add to these times.\nOpen %s in a browser for the charts.\n", report, *page)
}

// testCtrlC interrupts a run of this program.
func testCtrlC(t *testing.T) {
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
