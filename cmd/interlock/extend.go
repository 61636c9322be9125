package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
)

const extendLong = `Extend makes the lock for which "interlock acquire" printed TICKET last for at least the
time in --for from now. It never shortens the lock, and the ticket stays the same.
` + ticketHelp

func newExtend(code *int) *cobra.Command {
	var o ticketOptions
	cmd := o.command(&cobra.Command{
		Use:     "extend --for DURATION [flags] TICKET",
		Short:   "Postpone the expiry of a ticket's lock",
		Long:    extendLong,
		Example: `  interlock extend --for 1h "$TICKET"`,
		Args:    oneTicket,
	}, code, o.extendTicket)
	cmd.Flags().Var(&o.lasts, "for", "how long the lock lasts from now, such as 1h (required)")
	o.resumeFlags(cmd)
	return cmd
}

func (o *ticketOptions) extendTicket(ctx context.Context, r *report.Reporter, l lock.Locker, ticket string) error {
	opts, err := o.lockFor(l)
	if err != nil {
		return err
	}
	return o.useTicket(ctx, r, l, ticket, func(h *lock.Handle) error {
		_, err := o.detach(ctx, r, h)
		if err == nil {
			r.Note("extended", "name", h.Name(), "for", o.lasts.String())
		}
		return err
	}, opts...)
}
