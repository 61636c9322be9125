package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/internal/feature/private"
)

// storeHolders are the holders of a lock on one store of a move.
type storeHolders struct {
	lock.Locker

	holders []lock.Entry
}

// breakBoth is breakLock during a move. pair shows a holder once, but what MinHold keeps after the
// holder's end must be revoked on each store.
func (o *breakOptions) breakBoth(ctx context.Context, cmd *cobra.Command, pair lock.Locker, name string) (int, error) {
	var each []storeHolders
	for _, url := range []string{o.url, o.second} {
		l, err := openStore(ctx, url, noWarnings)
		if err != nil {
			return 0, err
		}
		defer l.Close()
		all, err := inspect(ctx, l, name) // before confirm, so that none is later than those shown
		if err != nil {
			return 0, err
		}
		each = append(each, storeHolders{l, holdersIn(all)})
	}
	shown, code, err := o.confirm(ctx, cmd, pair, name)
	if len(shown) == 0 {
		return code, err
	}
	each = onlyShown(each, shown)
	out := cmd.ErrOrStderr()
	if len(each) == 0 {
		fmt.Fprintln(out, "nothing to revoke")
		return exitcode.Held, nil
	}
	code, err = revoke(ctx, out, each[0].Locker, name, each[0].holders)
	if len(each) == 1 {
		return code, err
	}
	other := each[1]
	if private.IsMisuse(err) { // this store cannot revoke, but a holder that loses one lock releases both
		code, err = revoke(ctx, out, other.Locker, name, other.holders)
		other = each[0]
	}
	if err != nil {
		return 0, err
	}
	return other.revokeRest(ctx, out, name, code)
}

// onlyShown leaves out the holders that the user has not chosen, and the stores that have no
// others. A process that waits on one store may be such a holder on the other.
func onlyShown(each []storeHolders, shown []lock.Entry) []storeHolders {
	for i := range each {
		each[i].holders = slices.DeleteFunc(each[i].holders, func(h lock.Entry) bool {
			// The two locks of one holder have different IDs.
			return !slices.ContainsFunc(shown, func(e lock.Entry) bool { return e.Owner == h.Owner && e.Detachable == h.Detachable })
		})
	}
	return slices.DeleteFunc(each, func(s storeHolders) bool { return len(s.holders) == 0 })
}

// revokeRest revokes what is left on s, after the other store's revocation ended with code.
func (s storeHolders) revokeRest(ctx context.Context, out io.Writer, name string, code int) (int, error) {
	all, gone, err := pollRelease(ctx, s.Locker, name, s.holders, time.Now().Add(time.Second))
	if gone || err != nil {
		return code, err
	}
	fmt.Fprintf(out, "%s is also held on the other store\n", format.Name(name))
	rest, err := revoke(ctx, out, s.Locker, name, among(all, s.holders))
	if code == exitcode.Held || rest == exitcode.Free {
		return code, err
	}
	return rest, err
}
