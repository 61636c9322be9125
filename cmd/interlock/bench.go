package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/harness/bench"
)

const benchLong = `Bench runs the same workload on several stores in turn, and prints the results beside
each store's guarantees and features.

It measures free locks and one busy lock, with and without fencing tokens, and the
recovery after a holder is killed. Compare ratios, not absolute times, and only between
stores whose guarantees you accept.

With fencing=counter, every lock on Redis and Redlock gets a token. So the figures
without tokens come from the same URL without that parameter.

To keep the run short, its locks have the TTL of --ttl, not that of the URL, and no grace.
The report shows both TTLs, and says whether recovery grows with the TTL.

A warm-up comes first. With 5 rounds or more, the report marks the differences that are
within their own spread, and so may be noise. Equal URLs are measured once.

Its locks are named bench/..., and are all released. Other users can see a password in
an argument, but not in LOCK_URL.

With --config, it compares the entries under their names, and each second_url as
NAME.second_url. An entry with a mistake or an unmet need is reported, and left out.

Exit codes:

      0  success
     64  invalid arguments, file or URL
     69  a store was unavailable, or a measurement failed`

func newBench(code *int) *cobra.Command {
	var w evaluate.Options
	var urls []string
	var page string
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "bench [flags] [URL...]",
		Short:   "Benchmark stores side by side",
		Long:    benchLong,
		Example: "  interlock bench --url redis://localhost:6379 --url etcd://localhost:2379 --html report.html",
		Args:    onlyURLs,
		RunE: func(cmd *cobra.Command, args []string) error {
			var targets []bench.Target
			var err error
			if usesConfig(cmd) {
				targets, *code, err = entryTargets(cmd, args)
			} else {
				targets, err = urlTargets(cmd, append(urls, args...))
			}
			if len(targets) == 0 {
				return err
			}
			err = compare(cmd.OutOrStdout(), targets, w, page, asJSON)
			if private.IsMisuse(err) {
				return misuse{cmd, err}
			}
			if err != nil {
				*code = exitcode.Unavailable
				report.Text().Fail("unavailable", err.Error())
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringArrayVar(&urls, "url", nil, "store URL, like an argument; may be repeated (default $LOCK_URL)")
	addConfigFlags(cmd, anyLockers)
	f.IntVar(&w.Rounds, "rounds", 7, "number of rounds")
	w.For = 60 * time.Millisecond
	f.Var((*durationFlag)(&w.For), "for", "duration of each measurement in a round")
	f.IntVar(&w.Callers, "callers", 16, "goroutines in the concurrent measurements")
	f.Var((*durationFlag)(&w.TTL), "ttl", "time to live (default 2s, or the store's minimum)")
	f.StringVar(&page, "html", "", "write an HTML report to this file")
	f.BoolVar(&asJSON, "json", false, "print JSON instead of the table, with times in seconds")
	return cmd
}

func compare(out io.Writer, targets []bench.Target, w evaluate.Options, html string, asJSON bool) error {
	ctx, stop := interruptible()
	defer stop()
	page, err := openPage(html)
	if err != nil {
		return err
	}
	defer page.Close() // of a nil file too
	w.Progress = func(string) {}
	if format.IsTerminal(os.Stderr) {
		w.Progress = report.Progress
	}
	r, err := bench.Measure(ctx, targets, w, openStore)
	w.Progress("")
	if err != nil {
		return err
	}
	if asJSON {
		err = r.WriteJSON(out)
	} else {
		err = r.WriteText(out)
	}
	if page != nil {
		err = errors.Join(err, page.Truncate(0), r.WritePage(page))
	}
	return errors.Join(err, r.Err())
}

// openPage opens the file of --html, if it is set. It is called before the work, so that
// no result is lost if the file cannot be written. An older page stays until the new one
// is ready.
func openPage(path string) (*os.File, error) {
	if path == "" {
		return nil, nil //nolint:nilnil // no page is wanted
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644) //nolint:gosec // others may read it
	if err != nil {
		return nil, fmt.Errorf("%w: --html: %w", lock.ErrInvalid, err)
	}
	return f, nil
}
