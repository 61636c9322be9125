package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
)

// exitFree is the exit code if nobody has the lock.
const exitFree = 1

const statusLong = `Status shows who has the lock NAME, since when, and who waits for it. It takes no
lock and disturbs nobody.

SINCE is how long ago the owner first asked for the lock. If it had to wait, it has
held the lock for less time. ENDS IN is when the lock ends unless its holder renews
it. The lock of a dead holder ends by itself, so you need not break it. "interlock
watch NAME" shows whether a lock is renewed.

Exit codes: 0 if somebody has the lock, or
    1  nobody has it
   64  a mistake in the arguments or the URL, or the store cannot tell
   69  the store did not answer, or refused`

func newStatus(code *int) *cobra.Command {
	var o looking
	cmd := &cobra.Command{
		Use:     "status [flags] NAME",
		Short:   "Show who has a lock, and who waits for it",
		Long:    statusLong,
		Example: "  interlock status nightly-report\n  interlock status --json nightly-report | jq -r .owner",
		Args:    oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				all, err := inspect(ctx, l, args[0])
				switch {
				case err != nil:
					return 0, err
				case len(all) == 0 && !o.json:
					fmt.Fprintf(cmd.OutOrStdout(), "nobody has %s\n", plainText(args[0]))
				case len(all) > 0:
					err = o.show(cmd.OutOrStdout(), all)
				}
				if len(all) == 0 || all[0].Waits {
					return exitFree, err
				}
				return 0, err
			})
			return nil
		},
	}
	o.flags(cmd)
	return cmd
}

const listLong = `List shows the held locks whose names begin with PREFIX, or all of them, the oldest
first. It takes no lock and disturbs nobody: it reads the store in small steps.

See "interlock status --help" for the columns.

Exit codes: 0, or
   64  a mistake in the arguments or the URL, or the store cannot tell
   69  the store did not answer, or refused`

func newList(code *int) *cobra.Command {
	var o looking
	var most int
	cmd := &cobra.Command{
		Use:     "list [flags] [PREFIX]",
		Short:   "List the locks that are held, the oldest first",
		Long:    listLong,
		Example: "  interlock list\n  interlock list -n 10 cron:",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if most < 0 {
				return misuse{cmd, fmt.Errorf("-n %d is negative", most)}
			}
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				var all []lock.Entry
				for e, err := range lock.List(ctx, l, append(args, "")[0]) {
					if err != nil {
						return 0, err
					}
					all = append(all, e)
				}
				slices.SortFunc(all, func(a, b lock.Entry) int {
					return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name))
				})
				if len(all) == 0 && !o.json {
					fmt.Fprintln(cmd.OutOrStdout(), "nobody has a lock")
					return 0, nil
				}
				rest := 0
				if most > 0 && len(all) > most {
					rest, all = len(all)-most, all[:most]
				}
				err := o.show(cmd.OutOrStdout(), all)
				if rest > 0 && !o.json {
					fmt.Fprintf(cmd.OutOrStdout(), "and %d more\n", rest)
				}
				return 0, err
			})
			return nil
		},
	}
	o.flags(cmd)
	cmd.Flags().IntVarP(&most, "number", "n", 0, "the maximum number of locks to show (default all)")
	return cmd
}

const watchLong = `Watch prints a line whenever something happens to the lock NAME: it has a new holder,
the holder renewed it, or somebody began to wait or gave up. A holder that renews its
lock is alive, though its work may hang. End it with Ctrl-C.`

func newWatch(code *int) *cobra.Command {
	var o looking
	cmd := &cobra.Command{
		Use:   "watch [flags] NAME",
		Short: "Print what happens to a lock",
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
					what, state := "the store does not answer", "unknown"
					if err == nil {
						what, state = change(last, all, !known), "free"
					}
					last, known = all, err == nil // after an outage, say again who has it
					switch {
					case what == "":
					case o.json && len(all) == 0:
						err = json.NewEncoder(out).Encode(entryLine{Name: withoutPassword(args[0]), State: state})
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
		return "nobody has it"
	case is.ID != was.ID:
		return hasIt(is) + waitingText(wait)
	case is.Lost && !was.Lost:
		return "it was taken away from " + who + ", who is told with the next renewal"
	case is.Left > was.Left:
		return who + " renewed it: it ends in " + short(is.Left) + " unless that goes on"
	case wait != waited:
		return who + " has it" + waitingText(wait)
	}
	return ""
}

// hasIt returns who has a lock, and when that owner first asked for it.
func hasIt(e lock.Entry) string {
	text := ownersOf([]lock.Entry{e}) + " has it"
	if !e.Since.IsZero() {
		text += ", and began to ask for it " + short(time.Since(e.Since)) + " ago"
	}
	return text
}

func waitingText(n int) string {
	switch n {
	case 0:
		return "; nobody waits"
	case 1:
		return "; 1 waits"
	}
	return fmt.Sprintf("; %d wait", n)
}
