// Package voters connects to Redlock's servers, and decides which of them may vote. It knows nothing of
// locks. Its rules are:
//
//  1. Every new connection is checked before its first request, which finds every restart. A replica, a
//     Sentinel and a Cluster node are refused, and by default a server that may evict keys.
//  2. Each server stores a mark, which names its run and the time since which it has kept its data. A
//     flush or a restart makes the mark differ from the one that [Quarantine.Vote] returns. The caller
//     must have the server compare the two.
//  3. For MaxTTL after it may have lost data, Quarantine.Vote denies a server its vote, unless Config
//     turns that off. A restart loses no data only if both runs synced every write when they were marked.
//  4. [Clocks.Steady] is false for MaxTTL after a comparison has shown that a server's clock jumped
//     against the majority's, and while it is more than [MaxSkew] away. A jump goes unnoticed if all clocks
//     jump alike, or if it is within the error of the measurements.
//  5. [Quarantine.Is] recognizes one server under two addresses.
//  6. A request is carried out at most once. One that failed may still arrive.
package voters

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// Config contains the settings of all servers.
type Config struct {
	MarkKey       string
	MaxTTL        time.Duration // how long a server loses its vote
	Timeout       time.Duration // the shortest read timeout
	Quarantine    bool
	AllowEviction bool
	ReadOnly      bool // a new connection writes no mark
}

// Group is the servers of one store.
type Group struct {
	Servers []*Server
	Clocks  *Clocks // by the index in Servers
	config  Config
}

// Server is one independent master.
type Server struct {
	Addr       string
	Client     *Client
	Quarantine *Quarantine

	config   Config
	clocks   *Clocks
	unmarked atomic.Bool // a read-only store found no mark of this run, so no quarantine has begun
}

// NewGroup returns the servers of a user's clients. It does not connect yet. The caller closes each
// server's Client.
func NewGroup(clients []*goredis.Client, config Config) *Group {
	g := &Group{Clocks: newClocks(len(clients), config.MaxTTL), config: config}
	for _, theirs := range clients {
		s := &Server{Addr: theirs.Options().Addr, Quarantine: newQuarantine(config.MaxTTL, config.Quarantine), config: config, clocks: g.Clocks}
		s.Client = newClient(theirs, config.Timeout, func(ctx context.Context, c *goredis.Conn) error { return s.handshake(ctx, c, config.ReadOnly) })
		g.Servers = append(g.Servers, s)
	}
	return g
}

// QuarantineLeft returns how long it takes at least until a majority has a vote.
func (g *Group) QuarantineLeft() time.Duration {
	waits := make([]time.Duration, len(g.Servers))
	for i, s := range g.Servers {
		_, _, waits[i] = s.Quarantine.Seen()
	}
	slices.Sort(waits)
	return waits[g.Clocks.quorum-1]
}

// Recheck repeats the checks of a new connection, after the server has shown another mark.
func (s *Server) Recheck(ctx context.Context) error { return s.handshake(ctx, s.Client, false) }

// Classify names the server in an error of its client, and marks the error as temporary or not.
func (s *Server) Classify(err error) error {
	return fmt.Errorf("%s: %w", s.Addr, redisconn.Explain(err))
}
