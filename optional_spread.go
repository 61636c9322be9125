package lock

import (
	"context"
	"slices"
)

// leader.Spread reaches these methods through internal/engine/optional, which describes them.

func (option) Membership() Option {
	return option(func(s *settings) error {
		*s = settings{ttl: s.ttl, grace: s.grace, graceIfExpiring: s.graceIfExpiring, owner: s.owner}
		return nil
	})
}

func (o option) HolderIDs(ctx context.Context, l Locker, name string) ([]string, error) {
	inner, err := innermost(l)
	if err != nil {
		return nil, err
	}
	var ids []string
	if pair, ok := inner.store.(*both); ok {
		// Inspect shows a holder without a label twice. In each step of a move, one store has them all.
		for i, side := range pair.sides {
			found, err := o.HolderIDs(ctx, side.Locker, name)
			if err != nil {
				return nil, pair.named(i, err)
			}
			if len(found) > len(ids) {
				ids = found
			}
		}
		return ids, nil
	}
	entries, err := Inspect(ctx, inner, name)
	for _, e := range entries {
		if !e.Waits {
			ids = append(ids, e.ID)
		}
	}
	slices.Sort(ids)
	return ids, err
}
