package replicas

import (
	"cmp"
	"slices"
	"time"
)

// noticeable is the delay from which a replica counts as slowing the locks.
const noticeable = 10 * time.Millisecond

// Slow returns the replicas that delay each new lock, and by how much. write sends a pipeline with
// something that is replicated, a WAIT for n replicas unless n is 0, and INFO replication.
func Slow(found Info, write func(n int) (info string, err error)) (addrs []string, delay time.Duration, _ error) {
	var (
		base   time.Duration
		before Info // when only the faster ones had confirmed
	)
	for n := range found.Responsive() + 1 {
		var took time.Duration
		var info string
		for range 5 {
			began := time.Now()
			text, err := write(n)
			if err != nil {
				return nil, 0, err
			}
			if d := time.Since(began); took == 0 || d < took {
				took = d
				info = text
			}
			if n > 0 && took-base < noticeable {
				break
			}
		}
		if n == 0 {
			base = took
		} else if took-base >= noticeable {
			return slowest(before, n-1), took - base, nil
		}
		before = ParseInfo(info)
	}
	return nil, 0, nil
}

// slowest returns the responsive replicas other than the fast ones, which have acknowledged most.
func slowest(info Info, fast int) (addrs []string) {
	all := slices.DeleteFunc(info.Attached, func(r Replica) bool { return !r.Responsive })
	slices.SortStableFunc(all, func(a, b Replica) int { return cmp.Compare(b.offset, a.offset) })
	for _, r := range all[min(fast, len(all)):] {
		addrs = append(addrs, r.Addr)
	}
	return addrs
}
