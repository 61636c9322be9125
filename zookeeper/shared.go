package zookeeper

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// takeSlot takes a slot: it writes a number into the node, and then checks whether
// another node has the same one. After a write the server knows all earlier writes, as
// long as the connection is the same.
func (cs *claimState) takeSlot(ctx context.Context) error {
	return cs.s.OnOneConn(ctx, func() error {
		others, err := cs.slotsOf(ctx, slices.Collect(maps.Keys(cs.predecessors)))
		if err != nil {
			return err
		}
		ttl, owner, _ := strings.Cut(cs.data, " ")
		ttl, _, _ = strings.Cut(ttl, "#")
		for range 10 {
			cs.slot = others.Choose(cs.others + 1)
			cs.data = ttl + slot.Mark(cs.slot) + " " + owner
			if err = cs.write(ctx); err != nil {
				return err
			}
			if others, err = cs.slots(ctx); err != nil || !others.Has(cs.slot) {
				return err
			}
		}
		return fmt.Errorf("%w: too many conflicts while choosing a slot", driver.ErrUnavailable)
	})
}

// slots returns the slot numbers of the other nodes in the queue.
func (cs *claimState) slots(ctx context.Context) (*slot.Survey, error) {
	names, err := cs.s.Children(ctx, cs.parent)
	if err != nil {
		return nil, err
	}
	return cs.slotsOf(ctx, names)
}

// slotsOf returns the slot numbers of the nodes with these names, apart from the claim's own.
func (cs *claimState) slotsOf(ctx context.Context, names []string) (*slot.Survey, error) {
	names = slices.DeleteFunc(names, func(name string) bool {
		return !slot.Is(othersOf(name)) || cs.parent+"/"+name == cs.node
	})
	nodes, err := cs.s.GetAllCached(ctx, childPaths(cs.parent, names))
	if err != nil {
		return nil, err
	}
	others := new(slot.Survey)
	for _, n := range nodes {
		ttl, _, _ := strings.Cut(n.Data, " ")
		others.Add(strings.TrimSuffix(ttl, revoked), cs.behind(n.Stat))
	}
	return others, nil
}
