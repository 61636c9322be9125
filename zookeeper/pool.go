package zookeeper

import (
	"context"
	"time"

	"github.com/interlock-go/lock/internal/storekit/sessionpool"
)

// The transaction that ends a session lists the paths of all its ephemeral nodes. If it
// exceeds jute.maxbuffer, by default 1 MiB, the servers cannot replicate it or read their
// own log again (ZOOKEEPER-4306). So nodes are spread over as many sessions as it takes.
const (
	maxSessionBytes = 512 << 10
	// nodeOverhead is the most that a node adds to its parent's path and its ID in that
	// list, with four bytes for the length.
	nodeOverhead = 4 + len("/-ffffffffffffffff+2147483647~-2147483648")
)

// sessionPool has a session for each TTL. Together they own at most maxSessionBytes.
type sessionPool struct {
	sessionpool.Pool[*session]
	bytes int // guarded by store.mu
}

// addPool adds an empty pool. st.mu is held.
func (st *store) addPool() *sessionPool {
	p := new(sessionPool)
	p.Most = maxClasses
	p.Usable = st.usable
	p.End = st.end
	p.Make = func(ctx context.Context, ttl time.Duration) (*session, error) { return st.open(ctx, p, ttl) }
	st.pools = append(st.pools, p)
	return p
}

// reserve returns the first pool with room for a node of that size.
func (st *store) reserve(size int) *sessionPool {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, p := range st.pools {
		if p.bytes+size <= maxSessionBytes {
			p.bytes += size
			return p
		}
	}
	p := st.addPool()
	p.bytes = size
	return p
}

func (st *store) unreserve(p *sessionPool, size int) {
	st.mu.Lock()
	defer st.mu.Unlock()
	p.bytes -= size
}
