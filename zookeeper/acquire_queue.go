package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// predecessors maps the nodes that are older than a claim's node to their rank: a sequence number
// or a creation zxid. The set can only shrink. So the claim may hold the lock once the set is
// empty, or once the claim fits beside the remaining nodes.
type predecessors map[string]int64

// fits reports whether a claim may hold the lock beside all its predecessors. Their number must not
// exceed the Others of the claim or of any predecessor.
//
// If the claim does not fit, prev is the node to watch. An exclusive claim watches its last
// predecessor. A shared lock or slot watches the last exclusive one; "" stands for the whole queue.
func (f predecessors) fits(others int) (fits bool, prev string) {
	if others == 0 {
		return len(f) == 0, f.last()
	}
	room := others
	exclusive := make(predecessors)
	for name, rank := range f {
		n := othersOf(name)
		room = min(room, n)
		if n == 0 {
			exclusive[name] = rank
		}
	}
	return len(f) <= room, exclusive.last()
}

// maxTurns bounds the nodes that one check for dead waiters reads.
const maxTurns = 20

// turns returns the nodes whose turn has come, because they fit beside all earlier nodes. It
// returns at most the last maxTurns.
func (f predecessors) turns() []string {
	names := slices.SortedFunc(maps.Keys(f), func(a, b string) int { return cmp.Compare(f[a], f[b]) })
	room := math.MaxInt
	for i, name := range names {
		room = min(room, othersOf(name))
		if i > room {
			names = names[:i]
			break
		}
	}
	return names[max(len(names)-maxTurns, 0):]
}

// last returns the predecessor with the highest rank, or "" if there is none.
func (f predecessors) last() (last string) {
	for name, rank := range f {
		if last == "" || rank > f[last] {
			last = name
		}
	}
	return last
}

// first returns the name that probably holds the lock, as information for people.
func (f predecessors) first() (first string) {
	for name, rank := range f {
		if first == "" || rank < f[first] {
			first = name
		}
	}
	return first
}

// readQueue reads the queue, and reports whether it contains the claim's own node. If so, the
// server knows all the nodes before it.
func (cs *claimState) readQueue(ctx context.Context) (found bool, err error) {
	names, err := cs.listQueue(ctx)
	if err != nil {
		return false, zkclient.Classify(err, cs.parent)
	}
	return cs.updatePredecessors(ctx, names)
}

// listQueue returns the names in the queue. A missing queue has none.
func (cs *claimState) listQueue(ctx context.Context) ([]string, error) {
	names, err := cs.s.Children(ctx, cs.parent)
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return names, err
}

// updatePredecessors is readQueue for names that were just listed. The first listing that contains
// the claim's node determines the predecessors. Later listings only remove deleted nodes.
func (cs *claimState) updatePredecessors(ctx context.Context, names []string) (found bool, err error) {
	own := baseName(cs.node)
	if !slices.Contains(names, own) {
		return false, nil
	}
	if cs.predecessors != nil {
		listed := make(map[string]bool, len(names))
		for _, name := range names {
			listed[name] = true
		}
		maps.DeleteFunc(cs.predecessors, func(name string, _ int64) bool { return !listed[name] })
		return true, nil
	}
	before, unsure := splitBySequence(names, own)
	stats, err := cs.s.StatAll(ctx, childPaths(cs.parent, unsure))
	if err != nil {
		return false, zkclient.Classify(err, cs.parent)
	}
	cs.predecessors = make(predecessors)
	for _, name := range before {
		n, _ := sequence(name)
		cs.predecessors[name] = int64(n)
	}
	for i, name := range unsure {
		if cs.behind(stats[i]) {
			cs.predecessors[name] = stats[i].Czxid
		}
	}
	return true, nil
}

// behind reports whether other is a predecessor of the claim's node: an older, ephemeral node. A
// node that is not ephemeral belongs to another program, and blocks no claim.
func (cs *claimState) behind(other zkclient.Stat) bool {
	exists := other.Czxid != 0
	return exists && other.Czxid < cs.zxid && other.Ephemeral()
}

// isHeld reports whether other claims keep this claim out, and sets the answer to Held if so.
// The error is ErrNoNode if the queue does not exist.
func (cs *claimState) isHeld(ctx context.Context, c *driver.Claim) (held bool, err error) {
	all, err := cs.blockers(ctx)
	if len(all) == 0 {
		return false, err
	}
	// A lagging server may list a released lock. The sync makes it catch up before the next read.
	caughtUp, err := cs.s.BeginSync(ctx, cs.parent)
	if err != nil {
		return false, err
	}
	if cs.others > 0 { // one live node is not enough to refuse a shared lock or slot
		all, err = cs.blockers(ctx)
	}
	if err == nil {
		held, err = cs.holder(ctx, c, all)
	}
	if _, err := caughtUp.Await(ctx); err != nil {
		return false, err
	}
	return held, err
}

// blockers returns the nodes in the queue, or none if the claim would fit beside them.
func (cs *claimState) blockers(ctx context.Context) (predecessors, error) {
	names, err := cs.s.Children(ctx, cs.parent)
	if err != nil {
		return nil, err
	}
	all := make(predecessors)
	for _, name := range names {
		if n, ok := sequence(name); ok {
			all[name] = int64(n)
		}
	}
	if fits, _ := all.fits(cs.others); fits {
		clear(all)
	}
	return all, nil
}

// holder looks for the first live node in all. If there is one it sets the answer to
// Held, with that node's owner, and returns true.
func (cs *claimState) holder(ctx context.Context, c *driver.Claim, all predecessors) (bool, error) {
	for len(all) > 0 {
		first := all.first()
		node, err := cs.s.Get(ctx, cs.parent+"/"+first)
		switch {
		case err != nil && !errors.Is(err, zk.ErrNoNode):
			return false, err
		case err == nil && node.Ephemeral():
			c.State = driver.Held
			describe(c, node)
			return true, nil
		}
		delete(all, first)
	}
	return false, nil
}
