package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
)

const breakLong = `Break revokes the lock NAME, after showing its holder and asking for confirmation. It
never affects a later holder.

The holder's next renewal fails, within a third of its TTL; interlock run then
terminates its COMMAND. Break waits until the holder releases the lock or it expires.
It also frees a lock that only --min-hold keeps. A dead holder's lock expires just as
soon without break.

A lock of "interlock acquire" is freed at once, and its ticket becomes stale. If a process
works under the ticket, break waits for that as for any holder.

File locks never expire: kill a holder that does not release. On postgres://, break
terminates the holder's session immediately. mysql:// is not supported.

Exit codes:

      0  revoked
      1  not held, or not confirmed
     64  invalid arguments or URL, or unsupported by the store
     69  store unavailable, or access denied
     75  the holder changed, or has not released the lock yet`

func newBreak(code *int) *cobra.Command {
	var o inspectFlags
	var yes bool
	cmd := &cobra.Command{
		Use:     "break [flags] NAME",
		Short:   "Revoke a lock from a stuck holder",
		Long:    breakLong,
		Example: "  interlock break nightly-report",
		Args:    oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes && !isTerminal(os.Stdin) {
				return misuse{cmd, errors.New("standard input is not a terminal: pass --yes to confirm")}
			}
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				// Opening for writing may create the store's prefix, with this user as its owner.
				all, err := inspect(ctx, l, args[0])
				if err != nil {
					return 0, err
				}
				if !isHeld(all) {
					fmt.Fprintf(cmd.ErrOrStderr(), "%s is not held\n", plainText(args[0]))
					return exitFree, nil
				}
				if o.second != "" {
					return o.breakBoth(ctx, cmd, l, args[0], yes)
				}
				if l, err = o.connect(ctx, noWarnings); err != nil {
					return 0, err
				}
				defer l.Close()
				return o.breakLock(ctx, cmd, l, args[0], yes)
			})
			return nil
		},
	}
	o.flags(cmd)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "skip the confirmation")
	return cmd
}

func (o *inspectFlags) breakLock(ctx context.Context, cmd *cobra.Command, l lock.Locker, name string, yes bool) (int, error) {
	holders, err := o.confirm(ctx, cmd, l, name, yes)
	if len(holders) == 0 {
		return exitFree, err
	}
	return revoke(ctx, cmd.ErrOrStderr(), l, name, holders)
}

// confirm shows the lock's holders, and returns them if the user wants them to lose it.
func (o *inspectFlags) confirm(ctx context.Context, cmd *cobra.Command, l lock.Locker, name string, yes bool) ([]lock.Entry, error) {
	all, err := inspect(ctx, l, name)
	if err != nil {
		return nil, err
	}
	out := cmd.ErrOrStderr() // messages for people; the table of holders goes to standard output
	if len(all) == 0 || all[0].Waits {
		fmt.Fprintf(out, "%s is not held\n", plainText(name))
		return nil, nil
	}
	if err := o.show(cmd.OutOrStdout(), all); err != nil {
		return nil, err
	}
	holders := holdersIn(all)
	if !yes {
		fmt.Fprintf(out, "Revoke the lock held by %s? [y/N] ", ownersOf(holders))
		if said, err := answer(ctx); err != nil || !said {
			return nil, err
		}
	}
	return holders, nil
}

func holdersIn(all []lock.Entry) []lock.Entry {
	return slices.DeleteFunc(slices.Clone(all), func(e lock.Entry) bool { return e.Waits })
}

// revoke takes the lock from the holders, and returns the exit code.
func revoke(ctx context.Context, out io.Writer, l lock.Locker, name string, holders []lock.Entry) (int, error) {
	var told []lock.Entry
	for _, h := range holders {
		err := lock.Break(ctx, l, h)
		if errors.Is(err, lock.ErrReleased) {
			fmt.Fprintf(out, "%s no longer holds the lock\n", ownersOf([]lock.Entry{h}))
			continue
		} else if err != nil {
			return 0, err
		}
		told = append(told, h)
	}
	if len(told) == 0 {
		fmt.Fprintln(out, "nothing to revoke")
		if all, err := inspect(ctx, l, name); len(all) == 0 || all[0].Waits {
			return exitFree, err
		}
		return exitHeld, nil
	}
	return awaitRelease(ctx, out, l, name, told)
}

// awaitRelease waits until none of the holders has the lock.
func awaitRelease(ctx context.Context, out io.Writer, l lock.Locker, name string, holders []lock.Entry) (int, error) {
	timeout, who, ticketed := lock.DefaultTTL+5*time.Second, ownersOf(holders), holders[0].Detachable
	revoked := "revoked from " + who
	if ticketed { // its owner has probably exited, and nobody needs the time that is left
		revoked, who = revoked+", whose ticket is now stale", "a process that uses its ticket"
	} else {
		for _, h := range holders {
			timeout = max(timeout, h.Left+5*time.Second)
		}
	}
	r := newReporter(false, false)
	report := r.announce
	if ticketed { // usually Break has freed it
		report = r.await
	}
	endWait := report("the release of "+plainText(name), func(_ context.Context, waited time.Duration) waitReason {
		return waitReason{text: fmt.Sprintf("%s has up to %s to stop", who, short(timeout-waited))}
	})
	all, gone, err := pollRelease(ctx, l, name, holders, time.Now().Add(timeout))
	endWait()
	switch {
	case err != nil:
		return 0, err
	case !gone && ticketed:
		fmt.Fprintf(out, "%s still holds the revoked lock: kill that process, then repeat break\n", who)
		return exitHeld, nil
	case !gone:
		fmt.Fprintf(out, "%s still holds the revoked lock: kill that process\n", ownersOf(among(all, holders)))
		return exitHeld, nil
	case isHeld(all):
		revoked += "; now held by " + ownersOf(all[:1])
	}
	fmt.Fprintln(out, revoked)
	return 0, nil
}

// pollRelease returns the lock's entries once the holders are gone, or at the deadline.
func pollRelease(ctx context.Context, l lock.Locker, name string, holders []lock.Entry, deadline time.Time) (all []lock.Entry, gone bool, err error) {
	for {
		if all, err = inspect(ctx, l, name); err != nil {
			return nil, false, err
		}
		left := among(all, holders)
		if len(left) == 0 || time.Now().After(deadline) {
			return all, len(left) == 0, nil
		}
		pause := 100 * time.Millisecond
		if left[0].Detachable { // if the ticket's user has died, only another Break frees the lock
			if err := lock.Break(ctx, l, left[0]); err != nil && !errors.Is(err, lock.ErrReleased) {
				return nil, false, err
			}
			pause *= 5
		}
		select {
		case <-ctx.Done():
			return nil, false, ctx.Err()
		case <-time.After(pause):
		}
	}
}

// among returns the entries that are one of the holders.
func among(all, holders []lock.Entry) []lock.Entry {
	return slices.DeleteFunc(slices.Clone(all), func(e lock.Entry) bool {
		return !slices.ContainsFunc(holders, func(h lock.Entry) bool { return h.ID == e.ID })
	})
}

func ownersOf(all []lock.Entry) string {
	var names []string
	for _, e := range all {
		names = append(names, plainText(cmp.Or(e.Owner, e.Client, "an unknown owner")))
	}
	return strings.Join(names, ", ")
}

// answer reports whether the person at the terminal answers yes.
func answer(ctx context.Context) (bool, error) {
	said := make(chan string, 1)
	go func() {
		text, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		said <- strings.ToLower(strings.TrimSpace(text))
	}()
	select {
	case text := <-said:
		return text == "y" || text == "yes", nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
