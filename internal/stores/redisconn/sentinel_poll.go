package redisconn

import (
	"cmp"
	"context"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const (
	// SentinelTimeout is how long a Sentinel may take to answer a Poll, with the dial and the login.
	SentinelTimeout = 3 * time.Second
	// keepOthersFor is how long the connections to all but the preferred Sentinel outlast their use.
	keepOthersFor = 10 * time.Second
)

// SentinelView is what one Sentinel knows.
type SentinelView struct {
	Err error

	ID          string // the IDs of all the others, since several addresses can lead to one Sentinel
	Master      string
	Replicas    []SentinelEntry
	Peers       []string // the addresses of the other Sentinels that are up
	Live, Known int      // how many Sentinels there are, with this one

	// These need the right to SENTINEL MASTER.
	Unannounced bool // Replicas lacks one that has replica-announced no
	Promotes    bool // it waits for a replica to become the master

	addr string
}

// SentinelEntry has the fields of a server that a Sentinel watches.
type SentinelEntry map[string]string

// Addr returns the server's host and port.
func (e SentinelEntry) Addr() string { return net.JoinHostPort(e["ip"], e["port"]) }

// HasFlag reports whether the server has a flag such as s_down.
func (e SentinelEntry) HasFlag(flag string) bool {
	return slices.Contains(strings.Split(e["flags"], ","), flag)
}

// Poll asks each Sentinel at most once. It is for one goroutine.
type Poll struct {
	sentinels *Sentinels
	asked     []string
	pending   []string
	answers   chan SentinelView
}

// maxPolled limits the Sentinels of a Poll, so that no answer blocks.
const maxPolled = 32

// Poll begins with the preferred Sentinel.
func (s *Sentinels) Poll() *Poll {
	p := &Poll{sentinels: s, answers: make(chan SentinelView, maxPolled)}
	s.mu.Lock()
	first := s.preferred
	s.mu.Unlock()
	p.ask(first)
	return p
}

// AskOthers asks the Sentinels of the URL, and a Sentinel's peers if the URL cannot have all of them.
// It reports whether one of them was not asked before.
func (p *Poll) AskOthers(peers []string) bool {
	before := len(p.asked)
	p.ask(p.sentinels.addrs...)
	if len(peers) >= len(p.sentinels.addrs) {
		p.ask(peers...)
	}
	return len(p.asked) > before
}

func (p *Poll) ask(addrs ...string) {
	for _, addr := range addrs {
		if !slices.Contains(p.asked, addr) && len(p.asked) < maxPolled {
			p.asked = append(p.asked, addr)
			p.pending = append(p.pending, addr)
			p.sentinels.silences.asked(addr)
			go func() {
				v := p.sentinels.viewOf(addr)
				v.addr = addr
				p.sentinels.silences.ended(addr, v.Err)
				p.answers <- v
			}()
		}
	}
}

// Done reports whether Next has returned the answers of all that were asked.
func (p *Poll) Done() bool { return len(p.pending) == 0 }

// SilentFor reports whether each Sentinel that has yet to answer has answered no Poll for d.
func (p *Poll) SilentFor(d time.Duration) bool { return p.sentinels.silences.allLast(p.pending, d) }

// Next returns the next answer, unless ctx or the timeout ends first.
func (p *Poll) Next(ctx context.Context, timeout time.Duration) (_ SentinelView, ok bool) {
	select {
	case v := <-p.answers:
		p.pending = slices.DeleteFunc(p.pending, func(addr string) bool { return addr == v.addr })
		return v, true
	case <-time.After(timeout):
	case <-ctx.Done():
	}
	return SentinelView{}, false
}

// Prefer makes later Polls begin with the Sentinel that has answered v.
func (p *Poll) Prefer(v SentinelView) {
	p.sentinels.mu.Lock()
	defer p.sentinels.mu.Unlock()
	p.sentinels.preferred = v.addr
}

// viewOf asks the Sentinel at addr, in one round trip. A caller that has enough answers does not
// cancel it, which would cost the connection.
func (s *Sentinels) viewOf(addr string) SentinelView {
	client := s.clientOf(addr)
	if client == nil {
		return SentinelView{Err: goredis.ErrClosed}
	}
	ctx, cancel := context.WithTimeout(context.Background(), SentinelTimeout)
	defer cancel()
	// In this order, a failover cannot end between two commands without showing in one of them.
	state := goredis.NewMapStringStringCmd(ctx, "sentinel", "master", s.name)
	replicas := goredis.NewMapStringStringSliceCmd(ctx, "sentinel", "replicas", s.name)
	named := goredis.NewStringSliceCmd(ctx, "sentinel", "get-master-addr-by-name", s.name)
	peers := goredis.NewMapStringStringSliceCmd(ctx, "sentinel", "sentinels", s.name)
	commands := []goredis.Cmder{state, replicas, named, peers}
	if s.hidesState.Load() {
		commands = commands[1:]
	}
	_, err := client.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.BatchProcess(ctx, commands...) })
	if replicas.Err() != nil || len(named.Val()) != 2 {
		return SentinelView{Err: cmp.Or(replicas.Err(), named.Err(), err, errNoReply)}
	}
	if NotPermitted(state.Err()) {
		s.hidesState.Store(true)
	}

	v := SentinelView{Master: net.JoinHostPort(named.Val()[0], named.Val()[1])}
	for _, r := range replicas.Val() {
		v.Replicas = append(v.Replicas, r)
	}
	count, _ := strconv.Atoi(state.Val()["num-slaves"])
	v.Unannounced = count > len(v.Replicas)
	v.Promotes = state.Val()["failover-state"] == "wait_promotion"
	var ids []string
	for _, fields := range peers.Val() {
		peer := SentinelEntry(fields)
		if ids = append(ids, peer["runid"]); !peer.HasFlag("s_down") {
			v.Peers = append(v.Peers, peer.Addr())
		}
	}
	slices.Sort(ids)
	v.ID = strings.Join(ids, " ")
	v.Live = len(v.Peers) + 1
	v.Known = len(ids) + 1
	if peers.Err() != nil {
		v.Live = math.MaxInt
		v.Known = math.MaxInt
	}
	return v
}

// clientOf returns the client that asks the Sentinel at addr, or nil after Close.
func (s *Sentinels) clientOf(addr string) *goredis.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients == nil {
		return nil
	}
	if s.clients[addr] == nil {
		s.clients[addr] = s.newClient(addr, s.dial)
	}
	if addr != s.preferred {
		s.othersIdle.Reset(keepOthersFor)
	}
	return s.clients[addr]
}

// closeOthers closes the connections to all but the preferred Sentinel.
func (s *Sentinels) closeOthers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for addr, client := range s.clients {
		if addr != s.preferred {
			_ = client.Close()
			delete(s.clients, addr)
		}
	}
}
