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
func (p *claimState) takeSlot(ctx context.Context) error {
	return p.s.OnOneConn(ctx, func() error {
		others, err := p.slotsOf(ctx, slices.Collect(maps.Keys(p.predecessors)))
		if err != nil {
			return err
		}
		ttl, owner, _ := strings.Cut(p.data, " ")
		ttl, _, _ = strings.Cut(ttl, "#")
		for range 10 {
			p.slot = others.Choose(p.others + 1)
			p.data = ttl + slot.Mark(p.slot) + " " + owner
			if err = p.write(ctx); err != nil {
				return err
			}
			if others, err = p.slots(ctx); err != nil || !others.Has(p.slot) {
				return err
			}
		}
		return fmt.Errorf("%w: too many conflicts while choosing a slot", driver.ErrUnavailable)
	})
}

// slots returns the slot numbers of the other nodes in the queue.
func (p *claimState) slots(ctx context.Context) (*slot.Survey, error) {
	names, err := p.s.Children(ctx, p.parent)
	if err != nil {
		return nil, err
	}
	return p.slotsOf(ctx, names)
}

// slotsOf returns the slot numbers of the nodes with these names, apart from the claim's own.
func (p *claimState) slotsOf(ctx context.Context, names []string) (*slot.Survey, error) {
	names = slices.DeleteFunc(names, func(name string) bool {
		return !slot.Is(othersOf(name)) || p.parent+"/"+name == p.node
	})
	nodes, err := p.s.GetAllCached(ctx, childPaths(p.parent, names))
	if err != nil {
		return nil, err
	}
	others := new(slot.Survey)
	for _, n := range nodes {
		ttl, _, _ := strings.Cut(n.Data, " ")
		others.Add(strings.TrimSuffix(ttl, revoked), p.behind(n.Stat))
	}
	return others, nil
}
