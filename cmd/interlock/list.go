package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
)

const listLong = `List shows the held locks whose names start with PREFIX, oldest first. It is read-only,
and scans the store in small batches. "interlock status --help" explains the columns.
If the scan fails midway, list shows the locks that it has found, and then the error.

Exit codes:

      0  success
     64  invalid arguments, file or URL, or unsupported by the store
     69  store unavailable, or access denied`

func newList(code *int) *cobra.Command {
	var o inspectFlags
	var most int
	cmd := &cobra.Command{
		Use:     "list [flags] [PREFIX]",
		Short:   "List held locks, oldest first",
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
				for e, err := range lock.List(ctx, l, append(args, "")[0]) {
					switch {
					case err == nil:
						all = append(all, e)
					case len(all) == 0 || ctx.Err() != nil:
						return 0, err
					default:
						incomplete = fmt.Errorf("further locks may be held: %w", err)
					}
				}
				slices.SortFunc(all, func(a, b lock.Entry) int {
					return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Name, b.Name))
				})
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
				err := o.show(cmd.OutOrStdout(), all)
				if rest > 0 && !o.json {
					fmt.Fprintf(cmd.OutOrStdout(), "and %d more\n", rest)
				}
				return 0, cmp.Or(incomplete, err)
			})
			return nil
		},
	}
	o.flags(cmd)
	cmd.Flags().IntVarP(&most, "number", "n", 0, "maximum number of locks to show (default all)")
	return cmd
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
