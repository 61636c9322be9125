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

// predecessors has the nodes that were before a node when it was created, with the rank of each.
// None can be added later. So the node has the lock when all of them have gone, or when it
// fits beside those that are left.
type predecessors map[string]int64

// fits reports whether a claim may have the lock beside all those before it: they must be
// no more than it allows, and no more than any of them allows. If not, prev is the node
// to wait for: the last that wants the lock alone, or "" for any of them.
func (f predecessors) fits(others int) (fits bool, prev string) {
	if others == 0 {
		return len(f) == 0, f.last()
	}
	room := others
	alone := make(predecessors)
	for name, rank := range f {
		n := othersOf(name)
		if room = min(room, n); n == 0 {
			alone[name] = rank
		}
	}
	return len(f) <= room, alone.last()
}

// turns returns the nodes that may have the lock by now, because they fit beside all those
// before them. It returns at most the last 20.
func (f predecessors) turns() []string {
	names := slices.SortedFunc(maps.Keys(f), func(a, b string) int { return cmp.Compare(f[a], f[b]) })
	room := math.MaxInt
	for i, name := range names {
		if room = min(room, othersOf(name)); i > room {
			names = names[:i]
			break
		}
	}
	return names[max(len(names)-20, 0):]
}

// last returns the name just before the node.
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
func (p *claimState) readQueue(ctx context.Context) (found bool, err error) {
	names, err := p.listQueue(ctx)
	if err != nil {
		return false, zkclient.Classify(err, p.parent)
	}
	return p.updatePredecessors(ctx, names)
}

// listQueue returns the names in the queue. A missing queue has none.
func (p *claimState) listQueue(ctx context.Context) ([]string, error) {
	names, err := p.s.Children(ctx, p.parent)
	if errors.Is(err, zk.ErrNoNode) {
		return nil, nil
	}
	return names, err
}

// updatePredecessors is readQueue for names that were just listed.
func (p *claimState) updatePredecessors(ctx context.Context, names []string) (found bool, err error) {
	own := baseName(p.node)
	if !slices.Contains(names, own) {
		return false, nil
	}
	if p.predecessors != nil {
		there := make(map[string]bool, len(names))
		for _, name := range names {
			there[name] = true
		}
		maps.DeleteFunc(p.predecessors, func(name string, _ int64) bool { return !there[name] })
		return true, nil
	}
	before, unsure := splitBySequence(names, own)
	stats, err := p.s.StatAll(ctx, childPaths(p.parent, unsure))
	if err != nil {
		return false, zkclient.Classify(err, p.parent)
	}
	p.predecessors = make(predecessors)
	for _, name := range before {
		n, _ := sequence(name)
		p.predecessors[name] = int64(n)
	}
	for i, name := range unsure {
		if p.behind(stats[i]) {
			p.predecessors[name] = stats[i].Czxid
		}
	}
	return true, nil
}

// behind reports whether the claim's node has to wait for another one. A node that is not
// ephemeral belongs to another program, and blocks nobody.
func (p *claimState) behind(other zkclient.Stat) bool {
	return other.Czxid != 0 && other.Czxid < p.zxid && other.Ephemeral()
}

// isHeld reports whether another claim has the lock, and sets the answer to Held if so.
// The error is ErrNoNode if the queue does not exist.
func (p *claimState) isHeld(ctx context.Context, c *driver.Claim) (held bool, err error) {
	all, err := p.blockers(ctx)
	if len(all) == 0 {
		return false, err
	}
	// The server may lag, and the lock be free. It catches up before it answers the next read.
	caughtUp, err := p.s.BeginSync(ctx, p.parent)
	if err != nil {
		return false, err
	}
	if p.others > 0 { // one live node is not enough to refuse it
		all, err = p.blockers(ctx)
	}
	if err == nil {
		held, err = p.holder(ctx, c, all)
	}
	if _, err := caughtUp.Await(ctx); err != nil {
		return false, err
	}
	return held, err
}

// blockers returns the nodes in the queue, or none if the claim would fit beside them.
func (p *claimState) blockers(ctx context.Context) (predecessors, error) {
	names, err := p.s.Children(ctx, p.parent)
	if err != nil {
		return nil, err
	}
	all := make(predecessors)
	for _, name := range names {
		if n, ok := sequence(name); ok {
			all[name] = int64(n)
		}
	}
	if fits, _ := all.fits(p.others); fits {
		clear(all)
	}
	return all, nil
}

// holder looks for the first live node in all. If there is one it sets the answer to
// Held, with that node's owner, and returns true.
func (p *claimState) holder(ctx context.Context, c *driver.Claim, all predecessors) (bool, error) {
	for len(all) > 0 {
		first := all.first()
		node, err := p.s.Get(ctx, p.parent+"/"+first)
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
