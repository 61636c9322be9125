package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/feature/private"
)

// ticketInMove returns the error for a ticket on two stores.
func (s stores) ticketInMove() error {
	cause := "--second-url or LOCK_SECOND_URL is set"
	if s.entry != nil {
		cause = s.entry.label() + " has a second_url"
	}
	return correctable{
		`tickets do not work during a move, and ` + cause + `: put the steps under one "interlock run"; ` +
			`to finish a ticket from before the move, name only the store that issued it, as in`,
		`LOCK_SECOND_URL= interlock release --url "${OLD_URL:?}" "$TICKET"`,
	}
}

// resume returns the ticket's lock. With --wait it waits while the ticket is in use.
func (o *lockOptions) resume(ctx context.Context, r *report.Reporter, l lock.Locker, ticket string, opts ...lock.Option) (h *lock.Handle, err error) {
	err = o.retry(ctx, r, "the ticket", func() (err error) {
		h, err = lock.Resume(ctx, l, ticket, opts...)
		return err
	})
	if isStale(err) {
		err = fmt.Errorf("the ticket is stale, since its lock has expired or was released or broken: %w", err)
	}
	return h, err
}

// ticketOptions are the flags of acquire, extend and release.
type ticketOptions struct {
	lockOptions

	lasts durationFlag // --for
}

// command completes cmd with what the three have in common. do gets the open store, and the
// only argument.
func (o *ticketOptions) command(cmd *cobra.Command, code *int, do func(ctx context.Context, r *report.Reporter, l lock.Locker, arg string) error) *cobra.Command {
	o.conflictCode, o.ignoreMinHold = exitcode.Held, true
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.resolve(cmd); err != nil {
			return err
		}
		if o.second != "" {
			return misuse{cmd, o.ticketInMove()}
		}
		if cmd.Flag("for") != nil && o.lasts <= 0 {
			return misuse{cmd, errors.New("--for must say how long the lock lasts unless it is released, as in --for 1h")}
		}
		if err := o.checkConflictCode(); err != nil {
			return misuse{cmd, err}
		}
		if !o.wait.set && cmd.Name() != "acquire" {
			// A clean-up step must outlast the use of the ticket by a step that was killed.
			o.wait.d = o.duration("ttl", lock.DefaultTTL) + o.duration("grace", 0) + 10*time.Second
		}
		*code = o.run(cmd, func(ctx context.Context, r *report.Reporter, l lock.Locker) error { return do(ctx, r, l, args[0]) })
		return nil
	}
	cmd.Flags().SortFlags = false
	cmd.Flags().Var(&singleURL{url: &o.url}, "url", "store URL, such as redis://host:6379 (default $LOCK_URL)")
	cmd.Flags().Var(&singleURL{url: &o.second}, "second-url", "must be empty: tickets do not work during a move (default $LOCK_SECOND_URL)")
	addConfigFlags(cmd, oneLocker)
	return cmd
}

// run opens the store, calls do, and returns the exit code. A signal ends do's ctx.
func (o *ticketOptions) run(cmd *cobra.Command, do func(context.Context, *report.Reporter, lock.Locker) error) int {
	r := o.begin(cmd)
	ctx, interrupted := interruptible()
	l, err := o.openAndUse(ctx, r, func(l lock.Locker) error { return do(ctx, r, l) })
	if l != nil {
		endWait := r.Await("the store", report.SlowStore)
		_ = l.Close() // what matters has been confirmed or reported
		endWait()
	}
	switch s := interrupted(); {
	case err == nil:
		return 0
	case s != nil:
		return r.Interrupted(s)
	case errors.Is(err, errNotPrinted):
		r.Fail("output", err.Error())
		return exitcode.OS
	}
	return o.failed(r, cmd, err)
}

// lockFor checks --for without a request, and returns the options for a lock that is detached
// for that long.
func (o *ticketOptions) lockFor(l lock.Locker) ([]lock.Option, error) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	d := time.Duration(o.lasts)
	refusal := func(o ...lock.Option) error {
		if _, err := l.TryAcquire(ended, "-", o...); private.IsMisuse(err) {
			return errors.Unwrap(err) // without the name
		}
		return nil
	}
	if err := refusal(lock.Detachable()); err != nil {
		return nil, err
	}
	if err := refusal(lock.Detachable(), lock.TTL(d)); err != nil {
		return nil, fmt.Errorf("--for: %w", err)
	}
	if d < o.duration("ttl", lock.DefaultTTL) { // Detach never shortens a lock
		return []lock.Option{lock.TTL(d)}, nil
	}
	return nil, nil
}

// A process that cannot reach the store for one TTL loses its Handle, because another may then
// use the ticket. The lock itself stays, so such a loss must not be taken for a stale ticket.

var errTicketOutage = fmt.Errorf("%w: not confirmed in time, so the lock may still be held: repeat the command", lock.ErrUnavailable)

// isStale reports whether err, of lock.Resume, says that the ticket's lock has ended.
func isStale(err error) bool {
	return errors.Is(err, lock.ErrLost) && !errors.Is(err, lock.ErrUnavailable)
}

// lostContact reports whether err is the loss of a resumed Handle, but not of its lock.
func lostContact(err error) bool {
	lost, ok := errors.AsType[*lock.LostError](err)
	return ok && (lost.Cause == lock.CauseExpired || lost.Cause == lock.CauseSessionEnded)
}

// useTicket resumes the ticket and calls use, which ends the Handle. After an outage it begins
// again, for as long as --wait allows.
func (o *ticketOptions) useTicket(ctx context.Context, r *report.Reporter, l lock.Locker, ticket string, use func(*lock.Handle) error, opts ...lock.Option) error {
	for {
		h, err := o.resume(ctx, r, l, ticket, opts...)
		if err != nil {
			return err
		}
		err = use(h)
		if lostContact(err) {
			err = errTicketOutage
		}
		if !o.mayRetry(err) || ctx.Err() != nil {
			return err
		}
	}
}

const ticketHelp = `
While "interlock run --ticket" works under the ticket, it is in use. If that process is
killed, the ticket stays in use for one TTL, which the default of --wait covers.

Exit codes:

      0  success
     64  invalid arguments, file or URL; the ticket is empty, damaged or for another store
     69  store unavailable, or access denied
     75  the ticket is still in use
     79  the ticket is stale: its lock has expired, or was released or broken`

func (o *ticketOptions) resumeFlags(cmd *cobra.Command) {
	cmd.Flags().Var(&o.wait, "wait", `how long to wait for the ticket and the store, or "forever" (default: the TTL plus 10s)`)
	cmd.Flags().BoolVar(&o.json, "json", false, "log JSON to standard error")
}
