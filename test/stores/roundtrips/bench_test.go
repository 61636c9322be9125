package roundtrips

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/latency"
)

var (
	commandPath = flag.String("command", "", "the path of a built interlock, to measure its subcommands too")
	loadFilter  = flag.String("load", "", "measure only the loads whose names match this regular expression")
)

// BenchmarkCalls prints a table for each store. A cell has a call's sequential round trips, and its
// milliseconds at a round trip of 1 ms. Run it with -benchtime=1x.
func BenchmarkCalls(b *testing.B) {
	sizes := []int{10, 10_000}
	if testing.Short() {
		sizes = sizes[:1]
	}
	all := calls
	if *commandPath != "" {
		all = slices.Concat(calls, subcommands)
	}
	for _, setup := range setups {
		b.Run(setup, func(b *testing.B) {
			var p proxy // it delays replies, so the times come from other servers
			rows, trips := measureAll(b, deploy(b, setup, p.route(b)), sizes, all, p.count)
			_, micros := measureAll(b, deploy(b, setup, latency.Route(b, time.Millisecond)), sizes, all, func(run func()) int {
				began := time.Now()
				run()
				return int(time.Since(began).Microseconds())
			})
			table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
			fmt.Fprintf(table, "\n%s: trips/ms", setup)
			for _, c := range all {
				fmt.Fprintf(table, "\t%s", c.name)
			}
			for _, row := range rows {
				fmt.Fprintf(table, "\n%s", row)
				for _, c := range all {
					if n, ok := trips[cell{row, c.name}]; ok {
						fmt.Fprintf(table, "\t%d/%.0f", n, float64(micros[cell{row, c.name}])/1000)
					} else {
						fmt.Fprint(table, "\t-")
					}
				}
			}
			fmt.Fprintln(table)
			table.Flush()
		})
	}
}

type cell struct{ row, call string }

// measureAll returns the least of three results of meter for each call, or of fewer if they take a second.
func measureAll(b *testing.B, s *site, sizes []int, all []call, meter func(run func()) int) (rows []string, results map[cell]int) {
	wanted, err := regexp.Compile(*loadFilter)
	expect.OK(b, err)
	results = make(map[cell]int)
	for _, n := range sizes {
		for _, ld := range loads {
			if !wanted.MatchString(ld.name) {
				continue
			}
			s.hold(b, ld, n, func(h *held) {
				row := fmt.Sprintf("%5d %s", len(h.names), ld.name)
				rows = append(rows, row)
				for _, c := range all {
					c.measure(b, h, func(run func()) {
						least := math.MaxInt
						for i, began := 0, time.Now(); i < 3 && time.Since(began) < time.Second; i++ {
							least = min(least, meter(run))
						}
						results[cell{row, c.name}] = least
					})
				}
			})
		}
	}
	return rows, results
}

// The counts of subcommands include connecting and logging in.
var subcommands = []call{
	{name: "list", run: func(ctx context.Context, h *held) error {
		return expectLines(ctx, h, h.listed(), "list", "--json", h.prefix)
	}},
	{name: "status", run: func(ctx context.Context, h *held) error {
		return expectLines(ctx, h, h.inspected(), "status", "--json", h.names[0])
	}},
	{name: "doctor", applies: isPlainOrRead, run: func(ctx context.Context, h *held) error {
		_, err := interlock(ctx, h, "doctor")
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 { // findings, such as a single server
			return nil
		}
		return err
	}},
	{
		name:    "run --once-per",
		applies: func(h *held) bool { return isPlainOrRead(h) && keepsRecords(h) },
		run: func(ctx context.Context, h *held) error {
			return expectLines(ctx, h, 1, "run", "--once-per", "1h", newJob(), "--", "echo", "ran")
		},
	},
}

func expectLines(ctx context.Context, h *held, want int, args ...string) error {
	out, err := interlock(ctx, h, args...)
	if n := bytes.Count(out, []byte("\n")); err == nil && n != want {
		return fmt.Errorf("printed %d lines, want %d", n, want)
	}
	return err
}

func interlock(ctx context.Context, h *held, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, *commandPath, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LOCK_URL=" + h.URL}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &stderr)
	}
	return out, err
}
