package zookeeper

import (
	"context"
	"fmt"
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
		var taken slot.Taken
		var err error
		if len(p.predecessors) > 0 { // otherwise the first number is usually free
			if taken, err = p.slots(ctx); err != nil {
				return err
			}
		}
		ttl, owner, _ := strings.Cut(p.data, " ")
		ttl, _, _ = strings.Cut(ttl, "#")
		for range 10 {
			p.slot = taken.Free(p.others+1, len(p.predecessors))
			p.data = ttl + slot.Mark(p.slot) + " " + owner
			if err = p.write(ctx); err != nil {
				return err
			}
			if taken, err = p.slots(ctx); err != nil || !taken[p.slot] {
				return err
			}
		}
		return fmt.Errorf("%w: too many conflicts while choosing a slot", driver.ErrUnavailable)
	})
}

// slots returns the slot numbers of the other nodes in the queue.
func (p *claimState) slots(ctx context.Context) (slot.Taken, error) {
	names, err := p.s.Children(ctx, p.parent)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return !slot.Is(othersOf(name)) || p.parent+"/"+name == p.node
	})
	nodes, err := p.s.GetAll(ctx, childPaths(p.parent, names))
	if err != nil {
		return nil, err
	}
	taken := slot.Taken{}
	for _, n := range nodes {
		ttl, _, _ := strings.Cut(n.Data, " ")
		taken.Add(strings.TrimSuffix(ttl, revoked))
	}
	return taken, nil
}
