// Package compare is what "make compare" runs: storetest.Compare on the five stores.
package compare

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

var (
	page    = flag.String("html", "", "write the report to this file; without it, nothing is measured")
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
		t.Skip("for make compare")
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
