package zookeeper

import (
	"context"
	"slices"
	"time"
)

// lookupGrace is how long a reconnect waits for new addresses. It is long enough for the dialer to
// mark the last ones as unconfirmed.
const lookupGrace = 300 * time.Millisecond

// endpoint is one address of a server.
type endpoint struct {
	name string // host:port, as configured
	addr string // ip:port
}

func (e endpoint) String() string {
	if e.name == e.addr {
		return e.name
	}
	return e.name + " (" + e.addr + ")"
}

// isDualStackOf reports whether e and other are an IPv4 and an IPv6 address of one name.
func (e endpoint) isDualStackOf(other endpoint) bool {
	return e.name == other.name && (e.addr[0] == '[') != (other.addr[0] == '[')
}

// nextIn returns the endpoint after e, or the first if e is not among them.
func (e endpoint) nextIn(all []endpoint) endpoint {
	return all[(slices.Index(all, e)+1)%len(all)]
}

// refreshEndpoints looks the servers' names up, and waits briefly for the answers.
func (st *store) refreshEndpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lookupGrace)
	defer cancel()
	_ = st.dialer.Await(ctx, st.servers, lookupGrace) // the last good addresses will do
}

// endpoints returns the known addresses of the servers: at least one, without duplicates, and
// in a fixed order, so that a round of attempts skips none.
func (st *store) endpoints() (all []endpoint) {
	for _, name := range st.servers {
		for _, addr := range slices.Sorted(slices.Values(st.dialer.Addrs(name))) {
			if e := (endpoint{name, addr}); !slices.Contains(all, e) {
				all = append(all, e)
			}
		}
	}
	if all == nil { // dialing the name reports why
		return []endpoint{{st.servers[0], st.servers[0]}}
	}
	return all
}
