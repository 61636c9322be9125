package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
)

const watchLong = `Watch polls the lock NAME once a second, and prints changes of holder, renewals and the
number of waiters. A holder that renews is alive, though its work may be stuck. Press
Ctrl-C to stop.

zookeeper://, postgres://, mysql:// and file:// show no renewals, even of a live holder.`

func newWatch(code *int) *cobra.Command {
	var o inspectFlags
	cmd := &cobra.Command{
		Use:   "watch [flags] NAME",
		Short: "Print a lock's changes as they happen",
		Long:  watchLong,
		Args:  oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				out := cmd.OutOrStdout()
				var last []lock.Entry
				for known := false; ; {
					at := time.Now()
					all, err := inspect(ctx, l, args[0])
					if err != nil && !errors.Is(err, lock.ErrUnavailable) {
						return 0, err
					}
					if err == nil && !known && len(all) == 0 {
						warnIfStoreURL(cmd, args[0])
						o.notePrefix()
					}
					what, state := "store unavailable, retrying", "unknown"
					if err == nil {
						what, state = change(last, all, !known), "free"
					} else if known && ctx.Err() == nil { // once for each outage
						report.Text().Warn("unavailable", err.Error())
					}
					last, known = all, err == nil // after an outage, say again who has it
					switch {
					case what == "":
					case o.json && len(all) == 0:
						err = json.NewEncoder(out).Encode(entryLine{Name: redact.Name(args[0]), State: state})
					case o.json:
						err = o.show(out, all)
					default:
						_, err = fmt.Fprintf(out, "%s  %s\n", at.Format(time.TimeOnly), what)
					}
					if err != nil && !errors.Is(err, lock.ErrUnavailable) {
						return 0, err
					}
					select {
					case <-ctx.Done():
						return 0, ctx.Err()
					case <-time.After(time.Second):
					}
				}
			})
			return nil
		},
	}
	o.flags(cmd)
	return cmd
}

// change returns what happened between two inspections, or "". first means that there was
// none before.
func change(last, now []lock.Entry, first bool) string {
	holder := func(all []lock.Entry) (e lock.Entry, waiting int) {
		if len(all) > 0 && !all[0].Waits {
			e = all[0]
		}
		for _, e := range all {
			if e.Waits {
				waiting++
			}
		}
		return e, waiting
	}
	was, waited := holder(last)
	is, wait := holder(now)
	who := ownersOf([]lock.Entry{is})
	switch {
	case is.ID == "" && (first || was.ID != ""):
		return "not held"
	case is.ID != was.ID:
		return heldBy(is) + waitingText(wait)
	case is.Lost && !was.Lost:
		return "revoked from " + who + ", whose next renewal will fail"
	case is.Left > was.Left:
		return "renewed by " + who + ", expires in " + format.Duration(is.Left)
	case wait != waited:
		return "held by " + who + waitingText(wait)
	}
	return ""
}

// heldBy returns who has a lock, and for how long, or else when that owner first asked for it.
func heldBy(e lock.Entry) string {
	text := "held by " + ownersOf([]lock.Entry{e})
	if e.HeldFor > 0 {
		text += " for " + format.Duration(e.HeldFor)
	} else if !e.Since.IsZero() {
		text += ", requested " + format.Duration(time.Since(e.Since)) + " ago"
	}
	return text
}

func waitingText(n int) string {
	switch n {
	case 0:
		return "; no waiters"
	case 1:
		return "; 1 waiter"
	}
	return fmt.Sprintf("; %d waiters", n)
}
