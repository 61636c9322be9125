package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
)

const releaseLong = `Release frees the lock for which "interlock acquire" printed TICKET. It never affects a
later holder.
` + ticketHelp

const extendLong = `Extend makes the lock for which "interlock acquire" printed TICKET last for at least the
time in --for from now. It never shortens the lock, and the ticket stays the same.
` + ticketHelp

const ticketHelp = `
While "interlock run --ticket" works under the ticket, it is in use. If that process is
killed, the ticket stays in use for one TTL, which the default of --wait covers.

Exit codes:

      0  success
     64  invalid arguments or URL; the ticket is empty, damaged or for another store
     69  store unavailable, or access denied
     75  the ticket is still in use
     79  the ticket is stale: its lock has expired, or was released or broken`

func newRelease(code *int) *cobra.Command {
	var o ticketOptions
	cmd := o.command(&cobra.Command{
		Use:     "release [flags] TICKET",
		Short:   "Release the lock of a ticket",
		Long:    releaseLong,
		Example: `  interlock release "$TICKET"`,
		Args:    oneTicket,
	}, code, o.releaseTicket)
	o.resumeFlags(cmd)
	return cmd
}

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

func (o *ticketOptions) resumeFlags(cmd *cobra.Command) {
	cmd.Flags().Var(&o.wait, "wait", `how long to wait for the ticket and the store, or "forever" (default: the TTL plus 10s)`)
	cmd.Flags().BoolVar(&o.json, "json", false, "log JSON to standard error")
}

func (o *ticketOptions) releaseTicket(ctx context.Context, r *reporter, l lock.Locker, ticket string) error {
	var name string
	var cutOff bool
	err := o.useTicket(ctx, r, l, ticket, func(h *lock.Handle) error {
		err := o.retry(ctx, r, "the release of "+plainText(h.Name()), func() error { return h.Release(ctx) })
		name, cutOff = h.Name(), lostContact(err)
		return err
	})
	if cutOff && isStale(err) { // the unanswered release may be what ended the lock
		err = nil
	}
	if err == nil {
		r.note("released", "name", name)
	}
	return err
}

func (o *ticketOptions) extendTicket(ctx context.Context, r *reporter, l lock.Locker, ticket string) error {
	opts, err := o.lockFor(l)
	if err != nil {
		return err
	}
	return o.useTicket(ctx, r, l, ticket, func(h *lock.Handle) error {
		_, err := o.detach(ctx, r, h)
		if err == nil {
			r.note("extended", "name", h.Name(), "for", o.lasts.String())
		}
		return err
	}, opts...)
}
