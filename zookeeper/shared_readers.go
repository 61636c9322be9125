package zookeeper

import (
	"context"
	"math"
	"slices"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// A reader may hold the lock if only readers are before it. If each listed the queue to learn that,
// the traffic would grow with the square of their number. So a reader writes the queue's node in
// the transaction that creates its own, and nothing else writes an existing queue. The queue's
// sequence number then counts all claims, and its version the readers: while their difference
// stays the same, only readers have come. Readers of earlier releases count as other claims.

// readerRun identifies readers that joined a queue with no other claim between them. The zero value
// matches none.
type readerRun struct {
	queue  int64 // the zxid that created it
	others int32 // its sequence number minus its version
}

const (
	// longQueue is the length from which a reader does without the listing. It then needs a second
	// round trip if another claim has come.
	longQueue = 16
	// maxRuns bounds a session's memory.
	maxRuns = 1024
)

// runOf returns the run of a reader's node, given the queue's stat after its creation.
func runOf(node string, queue zkclient.Stat) readerRun {
	n, _ := sequence(baseName(node))
	if exhausted := n < 0 || n == math.MaxInt32; exhausted { // see splitBySequence
		return readerRun{}
	}
	return readerRun{queue: queue.Czxid, others: n - queue.Version}
}

// joinAsReader is joinQueue for a reader. It returns only the reader's own name if it is in a run
// that was seen with only readers before it.
func (cs *claimState) joinAsReader(ctx context.Context, path string, acl []zk.ACL) (names []string, err error) {
	leading, known := cs.s.leadingRun(cs.parent)
	creation, err := cs.s.BeginMulti(ctx, create(path, cs.data, zk.FlagEphemeralSequential, acl), write(cs.parent, "", anyVersion))
	if err != nil {
		return nil, err
	}
	var listErr error
	if !known {
		names, listErr = cs.listQueue(ctx)
	}
	res, err := creation.Await(ctx)
	if err != nil {
		return nil, err
	}
	cs.node = res[0].Path
	cs.zxid = res[1].Mzxid
	own := baseName(cs.node)
	run := runOf(cs.node, res[1].Stat)
	if known {
		if run == leading {
			return []string{own}, nil
		}
		names, listErr = cs.listQueue(ctx)
	}
	onlyReaders := slices.Contains(names, own) && !slices.ContainsFunc(names, isOtherClaim)
	if len(names) < longQueue || !onlyReaders {
		run = readerRun{}
	}
	cs.s.setLeadingRun(cs.parent, run)
	return names, listErr
}

// isOtherClaim reports whether a node belongs to a writer or a slot.
func isOtherClaim(name string) bool {
	_, isClaim := sequence(name)
	return isClaim && othersOf(name) != driver.Any
}

// expectsReaders reports whether the claim is a reader, and probably finds only readers in its queue.
func (cs *claimState) expectsReaders() bool {
	if cs.others != driver.Any {
		return false
	}
	_, known := cs.s.leadingRun(cs.parent)
	return known
}

// leadingRun returns a run that was seen with only readers before it.
func (s *session) leadingRun(queue string) (run readerRun, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	run, known = s.leadingRuns[queue]
	return run, known
}

func (s *session) setLeadingRun(queue string, run readerRun) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if run == (readerRun{}) {
		delete(s.leadingRuns, queue)
		return
	}
	if s.leadingRuns == nil || len(s.leadingRuns) == maxRuns {
		s.leadingRuns = make(map[string]readerRun)
	}
	s.leadingRuns[queue] = run
}
