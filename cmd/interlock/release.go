package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
)

const releaseLong = `Release frees the lock for which "interlock acquire" printed TICKET. It never affects a
later holder.
` + ticketHelp

func newRelease(code *int) *cobra.Command {
	var o ticketOptions
	cmd := o.command(&cobra.Command{
		Use:        "release [flags] TICKET",
		Short:      "Release the lock of a ticket",
		Long:       releaseLong,
		Example:    `  interlock release "$TICKET"`,
		Args:       oneTicket,
		SuggestFor: []string{"unlock"},
	}, code, o.releaseTicket)
	o.resumeFlags(cmd)
	return cmd
}

func (o *ticketOptions) releaseTicket(ctx context.Context, r *report.Reporter, l lock.Locker, ticket string) error {
	var name string
	var cutOff bool
	err := o.useTicket(ctx, r, l, ticket, func(h *lock.Handle) error {
		err := o.retry(ctx, r, "the release of "+format.Name(h.Name()), func() error { return h.Release(ctx) })
		name, cutOff = h.Name(), lostContact(err)
		return err
	})
	if cutOff && isStale(err) { // the unanswered release may be what ended the lock
		err = nil
	}
	if err == nil {
		r.Note("released", "name", name)
	}
	return err
}
