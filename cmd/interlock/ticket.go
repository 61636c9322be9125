package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
)

var errTicketInMove = errors.New(`tickets do not work during a move, and --second-url or LOCK_SECOND_URL is set: ` +
	`put the steps under one "interlock run"; to finish a ticket from before the move, name only the store that issued it, ` +
	`as in: LOCK_SECOND_URL= interlock release --url OLD_URL TICKET`)

// resume returns the ticket's lock. With --wait it waits while the ticket is in use.
func (o *lockOptions) resume(ctx context.Context, r *reporter, l lock.Locker, ticket string, opts ...lock.Option) (h *lock.Handle, err error) {
	err = o.retry(ctx, r, "the ticket", func() (err error) {
		h, err = lock.Resume(ctx, l, ticket, opts...)
		return err
	})
	if isStale(err) {
		err = fmt.Errorf("the ticket is stale, since its lock has expired or was released or broken: %w", err)
	}
	return h, err
}

// ticketSource resumes a lock for run --ticket, and detaches it again.
type ticketSource struct {
	*runOptions

	minTTL time.Duration
}

func (s *ticketSource) take(ctx context.Context, r *reporter, l lock.Locker) (grant, error) {
	s.minTTL = l.Guarantees().MinTTL
	h, err := s.resume(ctx, r, l, s.ticket)
	return grant{handle: h}, err
}

func (s *ticketSource) giveBack(_ *reporter, h *lock.Handle, _ bool) (keptLock, error) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	_, err := h.Detach(ctx, s.minTTL) // a later expiry stays
	return keptLock{}, err
}

// ticketOptions are the flags of acquire, extend and release.
type ticketOptions struct {
	lockOptions

	lasts durationFlag // --for
}

// command completes cmd with what the three have in common. do gets the open store, and the
// only argument.
func (o *ticketOptions) command(cmd *cobra.Command, code *int, do func(ctx context.Context, r *reporter, l lock.Locker, arg string) error) *cobra.Command {
	o.conflictCode, o.ignoreMinHold = exitHeld, true
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.resolve(cmd); err != nil {
			return err
		}
		if o.second != "" {
			return misuse{cmd, errTicketInMove}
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
		*code = o.run(cmd, func(ctx context.Context, r *reporter, l lock.Locker) error { return do(ctx, r, l, args[0]) })
		return nil
	}
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&o.url, "url", "", "store URL, such as redis://host:6379 (default $LOCK_URL)")
	cmd.Flags().StringVar(&o.second, "second-url", "", "must be empty: tickets do not work during a move (default $LOCK_SECOND_URL)")
	return cmd
}

// run opens the store, calls do, and returns the exit code. A signal ends do's ctx.
func (o *ticketOptions) run(cmd *cobra.Command, do func(context.Context, *reporter, lock.Locker) error) int {
	r, endLog := o.begin()
	defer endLog()
	ctx, interrupted := interruptible()
	l, err := o.open(ctx, r)
	if err == nil {
		err = do(ctx, r, l)
		endWait := r.await("the store", slowStore)
		_ = l.Close() // what matters has been confirmed or reported
		endWait()
	}
	switch s := interrupted(); {
	case err == nil:
		return 0
	case s != nil:
		return r.interrupted(s)
	case errors.Is(err, errNotPrinted):
		r.fail("output", err.Error())
		return exitOS
	}
	return o.failed(r, cmd, err)
}

// lockFor checks --for without a request, and returns the options for a lock that is detached
// for that long.
func (o *ticketOptions) lockFor(l lock.Locker) ([]lock.Option, error) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	g, d := l.Guarantees(), time.Duration(o.lasts)
	refusal := func(o lock.Option) error {
		if _, err := l.TryAcquire(ended, "-", o); isMisuse(err) {
			return errors.Unwrap(err) // without the name
		}
		return nil
	}
	if err := refusal(lock.Detachable()); err != nil {
		return nil, err
	}
	if err := refusal(lock.TTL(d)); err != nil {
		if g.Backend == "redlock" && d+o.duration("grace", 0) > g.MaxTTL {
			err = fmt.Errorf("%w; raise max_ttl in the URL of every client first, or choose a shorter time", err)
		}
		return nil, fmt.Errorf("--for: %w", err)
	}
	if d < o.duration("ttl", lock.DefaultTTL) { // Detach never shortens a lock
		return []lock.Option{lock.TTL(d)}, nil
	}
	return nil, nil
}
