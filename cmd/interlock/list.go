package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/contract"
)

const listLong = `List shows the held locks whose names start with PREFIX, the longest held first.
Holders for which the store does not know that time come last. List is read-only, and scans
the store in small batches. If the scan fails midway, list shows the locks that it has found,
and then the error.

WAITERS counts the places in the store's queue, each of which may stand for many callers of
a process. file:// shows none. "interlock status --help" explains the other columns.

Exit codes:

      0  success
     64  invalid arguments, file or URL, or unsupported by the store
     69  store unavailable, or access denied`

func newList(code *int) *cobra.Command {
	var o inspectFlags
	var most int
	cmd := &cobra.Command{
		Use:     "list [flags] [PREFIX]",
		Short:   "List held locks, the longest held first",
		Long:    listLong,
		Example: "  interlock list\n  interlock list -n 10 cron:",
		Args:    checkPrefix,
		RunE: func(cmd *cobra.Command, args []string) error {
			if most < 0 {
				return misuse{cmd, fmt.Errorf("-n must not be negative, got %d", most)}
			}
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				var all []lock.Entry
				var incomplete error
				waiters := make(map[string]int)
				for e, err := range lock.List(contract.WithWaiters(ctx), l, append(args, "")[0]) {
					switch {
					case err == nil && e.Waits:
						waiters[e.Name]++
					case err == nil:
						all = append(all, e)
					case len(all) == 0 || ctx.Err() != nil:
						return 0, err
					default:
						incomplete = fmt.Errorf("further locks may be held: %w", err)
					}
				}
				slices.SortFunc(all, longestHeldFirst)
				if len(all) == 0 && len(args) > 0 && isStoreURL(args[0]) && !cmd.Flags().Changed("url") {
					report.Text().Warn("prefix", "the argument was read as a prefix of names; to list another store, pass it in --url")
				}
				if len(all) == 0 {
					if !o.json {
						fmt.Fprintln(cmd.OutOrStdout(), "no locks held")
					}
					o.notePrefix()
					return 0, nil
				}
				rest := 0
				if most > 0 && len(all) > most {
					rest, all = len(all)-most, all[:most]
				}
				if l.Guarantees().Backend == "file" { // only the kernel knows its waiters
					waiters = nil
				}
				err := o.showList(cmd.OutOrStdout(), all, waiters)
				if rest > 0 && !o.json {
					fmt.Fprintf(cmd.OutOrStdout(), "and %d more\n", rest)
				}
				o.explainTable(all, len(waiters) > 0)
				return 0, cmp.Or(incomplete, err)
			})
			return nil
		},
	}
	o.flags(cmd)
	cmd.Flags().IntVarP(&most, "number", "n", 0, "maximum number of locks to show (default all)")
	return cmd
}

// longestHeldFirst puts holders without HeldFor last, since Since may be mostly a wait.
func longestHeldFirst(a, b lock.Entry) int {
	return cmp.Or(cmp.Compare(b.HeldFor, a.HeldFor), a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name))
}

// showList is show with the number of waiters of each name. waiters is nil if they are not known.
func (o *inspectFlags) showList(w io.Writer, holders []lock.Entry, waiters map[string]int) error {
	if o.json {
		lines := linesOf(holders)
		for i, e := range holders {
			if waiters != nil {
				lines[i].Waiters = new(waiters[e.Name])
			}
		}
		return writeLines(w, lines)
	}
	rows := rowsOf(holders)
	rows[0] = append(rows[0], "WAITERS")
	for i, e := range holders {
		count := "?"
		if waiters != nil {
			count = strconv.Itoa(waiters[e.Name])
		}
		rows[1+i] = append(rows[1+i], count)
	}
	return writeTable(w, rows)
}

// checkPrefix is checkNames for a PREFIX, which may be empty.
func checkPrefix(cmd *cobra.Command, args []string) error {
	if len(args) > 1 {
		return misuse{cmd, fmt.Errorf("expected at most one prefix, got %d arguments%s", len(args), misplacedURL(args))}
	}
	if len(args) == 0 || args[0] == "" {
		return nil
	}
	return checkNames(cmd, args)
}
