package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/internal/feature/jobrun"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/once"
)

const forgetLong = `Forget removes the record of the last success of the job NAME, and prints what it was. The
next "interlock run --once-per" then runs its period, even if that has succeeded before.
It also removes the count of failed attempts, and so ends their pause.

Use it when a wrong clock has put the record in the future, or when a job is retired. To
repeat one period, use "interlock run --rerun". Forget does not affect the lock, and a job
that is running still records its success. During a move it removes the record from both
stores.

Exit codes:

      0  removed
      1  no record
     64  invalid arguments, file or URL, or unsupported by the store
     69  store unavailable, or access denied`

func newForget(code *int) *cobra.Command {
	var o inspectFlags
	cmd := &cobra.Command{
		Use:     "forget [flags] NAME",
		Short:   "Remove the record of a job's last success",
		Long:    forgetLong,
		Example: "  interlock forget nightly-report",
		Args:    oneName,
		RunE: func(cmd *cobra.Command, args []string) error {
			*code = o.with(cmd, func(ctx context.Context, l lock.Locker) (int, error) { return o.forget(ctx, cmd, l, args[0]) })
			return nil
		},
	}
	o.flags(cmd)
	return cmd
}

func (o *inspectFlags) forget(ctx context.Context, cmd *cobra.Command, readOnly lock.Locker, name string) (int, error) {
	// Opening for writing may create the store's prefix, with this user as its owner.
	last, unreadable := lastSuccess(ctx, readOnly, name, attemptTimeout)
	switch {
	case unreadable == nil && last.IsZero() && !jobrun.HasAttempts(ctx, readOnly, name):
		warnIfStoreURL(cmd, name)
		fmt.Fprintf(cmd.ErrOrStderr(), "%s has no record\n", format.Name(name))
		o.notePrefix()
		return exitcode.NoRecord, nil
	case private.IsMisuse(unreadable), errors.Is(unreadable, lock.ErrUnavailable), errors.Is(unreadable, context.DeadlineExceeded):
		return 0, unreadable
	}
	l, err := o.connect(ctx, noWarnings)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := once.Remove(ctx, l, name); err != nil {
		return 0, err
	}
	switch out := cmd.OutOrStdout(); {
	case o.json:
		err = json.NewEncoder(out).Encode(struct {
			Name        string    `json:"name"`
			LastSuccess time.Time `json:"last_success,omitzero"`
		}{redact.Name(name), last})
	case unreadable != nil:
		_, err = fmt.Fprintf(out, "removed the record of %s, which could not be read: %s\n", format.Name(name), format.OneLine(unreadable.Error()))
	case last.IsZero():
		_, err = fmt.Fprintf(out, "removed the failed attempts of %s, which has no recorded success\n", format.Name(name))
	default:
		_, err = fmt.Fprintf(out, "removed the record of %s; its last success was %s\n", format.Name(name), describePeriod(last, time.Now()))
	}
	return 0, err
}
