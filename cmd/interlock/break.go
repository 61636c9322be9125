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
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
)

const breakLong = `Break revokes the lock NAME, after showing its holder and asking for confirmation. It
never affects a later holder.

The holder's next renewal fails, within a third of its TTL; interlock run then
terminates its COMMAND. Break waits until the holder releases the lock or it expires.
It also frees a lock that only --min-hold keeps. A dead holder's lock expires just as
soon without break.

Breaking a stuck leader crashes its process: leader.Run and leader.Spread panic if the work
has not returned 5 s after the loss, unless leader.StopWithin or leader.MayOverlap say otherwise.
Any other Go program that ignores its ctx keeps running beside the next holder.

A lock of "interlock acquire" is freed at once, and its ticket becomes stale. If a process
works under the ticket, break frees the lock when that process has stopped, or when its
TTL is over. If you interrupt that wait, repeat break.

With --owner, break revokes only the holders that have exactly that label, and does not
ask for confirmation. On postgres:// and mysql://, only leaders have a label.

File locks never expire: kill a holder that does not release. On postgres://, break
terminates the holder's session immediately. mysql:// is not supported.

Exit codes:

      0  revoked
      1  not held, or not confirmed
     64  invalid arguments, file or URL, or unsupported by the store
     69  store unavailable, or access denied
     75  the holder is not --owner, has changed, or has not released the lock yet`

// leaderWarning is for any holder but a ticket: most stores do not show which one is a leader.
const leaderWarning = "If the holder is a leader whose work does not stop, its process will panic."

// breakOutageTimeout is how long the store may be unavailable while break waits for a release.
const breakOutageTimeout = 30 * time.Second

// breakOptions are the flags of break.
type breakOptions struct {
	inspectFlags

	yes   bool
	owner string // "" stands for any
}

func newBreak(code *int) *cobra.Command {
	var o breakOptions
	cmd := &cobra.Command{
		Use:        "break [flags] NAME",
		Short:      "Revoke a lock from a stuck holder",
		Long:       breakLong,
		Example:    "  interlock break nightly-report\n" + `  interlock break --owner "run $RUN_ID" deploy`,
		Args:       oneName,
		SuggestFor: []string{"unlock"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.check(cmd); err != nil {
				return misuse{cmd, err}
			}
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) {
				// Opening for writing may create the store's prefix, with this user as its owner.
				all, err := inspect(ctx, l, args[0])
				if err != nil {
					return 0, err
				}
				if !isHeld(all) {
					warnIfStoreURL(cmd, args[0])
					fmt.Fprintf(cmd.ErrOrStderr(), "%s is not held\n", format.Name(args[0]))
					o.notePrefix()
					return exitcode.Free, nil
				}
				if o.second != "" {
					return o.breakBoth(ctx, cmd, l, args[0])
				}
				if l, err = o.connect(ctx, noWarnings); err != nil {
					return 0, err
				}
				defer l.Close()
				return o.breakLock(ctx, cmd, l, args[0])
			})
			return nil
		},
	}
	o.flags(cmd)
	cmd.Flags().BoolVarP(&o.yes, "yes", "y", false, "skip the confirmation")
	cmd.Flags().StringVar(&o.owner, "owner", "", "revoke only from holders with exactly this label, without confirmation")
	return cmd
}

func (o *breakOptions) check(cmd *cobra.Command) error {
	switch {
	case cmd.Flags().Changed("owner") && o.owner == "":
		return errors.New("--owner is empty: expected the label with which the lock was acquired")
	case len(o.owner) > lock.MaxOwnerLen:
		return fmt.Errorf("--owner has %d bytes, and a label has at most %d", len(o.owner), lock.MaxOwnerLen)
	case o.asks() && !format.IsTerminal(os.Stdin):
		return errors.New("standard input is not a terminal: pass --yes to confirm")
	}
	return nil
}

func (o *breakOptions) asks() bool { return !o.yes && o.owner == "" }

func (o *breakOptions) breakLock(ctx context.Context, cmd *cobra.Command, l lock.Locker, name string) (int, error) {
	holders, code, err := o.confirm(ctx, cmd, l, name)
	if len(holders) == 0 {
		return code, err
	}
	return revoke(ctx, cmd.ErrOrStderr(), l, name, holders)
}

// confirm shows the lock's holders, and returns those that the user wants to lose it. If there
// are none, it returns the exit code.
func (o *breakOptions) confirm(ctx context.Context, cmd *cobra.Command, l lock.Locker, name string) ([]lock.Entry, int, error) {
	all, err := inspect(ctx, l, name)
	if err != nil {
		return nil, 0, err
	}
	out := cmd.ErrOrStderr() // messages for people; the table of holders goes to standard output
	if !isHeld(all) {
		fmt.Fprintf(out, "%s is not held\n", format.Name(name))
		return nil, exitcode.Free, nil
	}
	if err := o.show(cmd.OutOrStdout(), all); err != nil {
		return nil, 0, err
	}
	holders := holdersIn(all)
	if o.owner == "" && !o.json && !holders[0].Detachable {
		fmt.Fprintln(out, leaderWarning)
	}
	if o.asks() {
		fmt.Fprintf(out, "Revoke the lock held by %s? [y/N] ", ownersOf(holders))
		if said, err := answer(ctx); err != nil || !said {
			return nil, exitcode.Free, err
		}
	}
	if o.owner == "" {
		return holders, 0, nil
	}
	return o.matchOwner(out, name, holders)
}

// matchOwner returns the holders that have the label in --owner, or else the exit code.
func (o *breakOptions) matchOwner(out io.Writer, name string, holders []lock.Entry) ([]lock.Entry, int, error) {
	matching := slices.DeleteFunc(slices.Clone(holders), func(e lock.Entry) bool { return e.Owner != o.owner })
	switch {
	case len(matching) > 0:
		return matching, 0, nil
	case !slices.ContainsFunc(holders, func(e lock.Entry) bool { return e.Owner != "" }):
		return nil, 0, fmt.Errorf("%w: --owner: the store shows no label for the holder of %s, so nothing was revoked", lock.ErrUnsupported, format.Name(name))
	}
	fmt.Fprintf(out, "%s is held by %s, not by %s: nothing was revoked\n", format.Name(name), ownersOf(holders), format.Name(o.owner))
	return nil, exitcode.Held, nil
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
			return exitcode.Free, err
		}
		return exitcode.Held, nil
	}
	return awaitRelease(ctx, out, l, name, told)
}

// awaitRelease waits until none of the holders has the lock, but not much past its expiry. No
// shorter timeout suits a ticket, since the process that uses it may have any TTL.
func awaitRelease(ctx context.Context, out io.Writer, l lock.Locker, name string, holders []lock.Entry) (int, error) {
	timeout, who, ticketed := lock.DefaultTTL+5*time.Second, ownersOf(holders), holders[0].Detachable
	latest, _ := inspect(ctx, l, name) // they may have renewed since they were shown; pollRelease reports errors
	for _, h := range append(among(latest, holders), holders...) {
		// On etcd and ZooKeeper, the renewal that finds the revocation starts the TTL anew. It is
		// due while two thirds of the TTL are left.
		timeout = max(timeout, h.Left*3/2+5*time.Second)
	}
	r := report.Text()
	revoked, await := "revoked from "+who, r.Announce
	if ticketed { // usually Break has freed it
		revoked, await = revoked+", whose ticket is now stale", r.Await
	}
	endWait := await("the release of "+format.Name(name), func(_ context.Context, waited time.Duration) report.Reason {
		if ticketed {
			return report.Reason{Text: "the process that uses its ticket must stop, or its TTL must pass"}
		}
		return report.Reason{Text: fmt.Sprintf("%s must stop, or its TTL must pass; waiting up to %s", who, format.Duration(timeout-waited))}
	})
	all, gone, err := pollRelease(ctx, l, name, holders, time.Now().Add(timeout))
	endWait()
	switch {
	case !gone && ticketed:
		fmt.Fprintf(out, "%s is revoked, but may stay held until it expires: repeat break to free it\n", format.Name(name))
		return exitcode.Held, err
	case err != nil:
		return 0, err
	case !gone:
		fmt.Fprintf(out, "%s still holds the revoked lock: kill that process\n", ownersOf(among(all, holders)))
		return exitcode.Held, nil
	case isHeld(all):
		revoked += "; now held by " + ownersOf(all[:1])
	}
	fmt.Fprintln(out, revoked)
	return 0, nil
}

// pollRelease returns the lock's entries once the holders are gone, or at the deadline.
func pollRelease(ctx context.Context, l lock.Locker, name string, holders []lock.Entry, deadline time.Time) (all []lock.Entry, gone bool, err error) {
	pause, answered := 100*time.Millisecond, time.Now()
	for {
		all, err = inspect(ctx, l, name)
		left := among(all, holders)
		if err == nil && len(left) == 0 {
			return all, true, nil
		}
		if err == nil && left[0].Detachable { // l tries to free it too, but would not report a failure
			pause, err = 500*time.Millisecond, lock.Break(ctx, l, left[0])
		}
		switch {
		case err == nil || errors.Is(err, lock.ErrReleased):
			answered, err = time.Now(), nil
		case !errors.Is(err, lock.ErrUnavailable) || time.Since(answered) > breakOutageTimeout:
			return nil, false, err
		}
		if time.Now().After(deadline) {
			return all, false, err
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
		names = append(names, format.Name(cmp.Or(e.Owner, e.Client, "an unknown owner")))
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
