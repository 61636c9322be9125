package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// This file finds the master, as go-redis' failover client does. That one writes every event to
// standard error, unless the whole program sets another logger.

// askAllAfter is how long the followed Sentinel may take before all are asked, on new connections.
const askAllAfter = 500 * time.Millisecond

// masterAnswer is what a Sentinel says about the master.
type masterAnswer struct {
	from   *goredis.Client
	master string
	peers  []string
	err    error
}

// findMaster asks the followed Sentinel. If there is none, or it fails or is slow, findMaster asks all
// that are known, and follows the first that answers.
func (s *Sentinels) findMaster(ctx context.Context) (string, error) {
	s.mu.Lock()
	followed := s.followed
	known := slices.Clone(s.known)
	s.mu.Unlock()

	answers := make(chan masterAnswer)
	returned := make(chan struct{})
	defer close(returned)
	ask := func(client *goredis.Client) {
		select {
		case answers <- s.askMaster(ctx, client):
		case <-returned:
			if client != followed { // only now, since go-redis logs a Close during a command
				_ = client.Close()
			}
		}
	}
	pending := len(known)
	if followed != nil {
		go ask(followed)
		select {
		case a := <-answers:
			if a.err == nil || ctx.Err() != nil {
				return a.master, a.err
			}
			s.unfollow(followed)
		case <-time.After(askAllAfter):
			pending++
		}
	}
	for _, addr := range known {
		go ask(s.newClient(addr, s.dialSentinel))
	}
	var errs []error
	for range pending {
		a := <-answers
		if a.err == nil {
			if a.from != followed && !s.follow(ctx, a) {
				_ = a.from.Close()
			}
			return a.master, nil
		}
		s.unfollow(a.from)
		if a.from != followed {
			errs = append(errs, a.err)
		}
	}
	return "", fmt.Errorf("%s: %w", noSentinel, errors.Join(errs...))
}

// askMaster asks one Sentinel.
func (s *Sentinels) askMaster(ctx context.Context, client *goredis.Client) masterAnswer {
	named := goredis.NewStringSliceCmd(ctx, "sentinel", "get-master-addr-by-name", s.name)
	peers := goredis.NewMapStringStringSliceCmd(ctx, "sentinel", "sentinels", s.name)
	_, err := client.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.BatchProcess(ctx, named, peers) })
	if len(named.Val()) != 2 {
		return masterAnswer{from: client, err: cmp.Or(err, errNoReply)}
	}
	a := masterAnswer{from: client, master: net.JoinHostPort(named.Val()[0], named.Val()[1])}
	for _, fields := range peers.Val() {
		a.peers = append(a.peers, SentinelEntry(fields).Addr())
	}
	return a
}

// follow listens to the announcements of the Sentinel that has answered a, and learns its peers. It
// takes over that Sentinel's client, unless it returns false.
func (s *Sentinels) follow(ctx context.Context, a masterAnswer) bool {
	s.mu.Lock()
	if s.clients == nil {
		s.mu.Unlock()
		return false
	}
	former := s.followed
	s.followed = a.from
	for _, addr := range a.peers {
		if !slices.Contains(s.known, addr) {
			s.known = append(s.known, addr)
		}
	}
	s.mu.Unlock()
	if former != nil {
		_ = former.Close()
	}
	go s.listen(a.from.Subscribe(ctx, "+switch-master"))
	return true
}

// unfollow closes the client of a Sentinel that has failed.
func (s *Sentinels) unfollow(client *goredis.Client) {
	s.mu.Lock()
	if s.followed == client {
		s.followed = nil
	}
	s.mu.Unlock()
	_ = client.Close()
}

// listen acts on announcements until their client is closed. go-redis reconnects by itself.
func (s *Sentinels) listen(announcements *goredis.PubSub) {
	defer announcements.Close() //nolint:errcheck // its client is closed
	for message := range announcements.Channel() {
		s.announced(message.Payload)
	}
}

// announced acts on a +switch-master: the master's name, its old host and port, and its new ones.
func (s *Sentinels) announced(text string) {
	if words := strings.Fields(text); len(words) == 5 && words[0] == s.name {
		s.SetMaster(net.JoinHostPort(words[3], words[4]))
	}
}

// newClient returns a client for the Sentinel at addr.
func (s *Sentinels) newClient(addr string, dial dialer.DialFunc) *goredis.Client {
	o := s.options
	o.Addr = addr
	o.MaxIdleConns = 1
	o.ReadBufferSize = 4 << 10
	o.WriteBufferSize = 4 << 10
	o.Dialer = quietDial(dial)
	return goredis.NewClient(&o)
}

func (s *Sentinels) dialSentinel(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := s.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return sentinelConn{conn}, nil
}

// sentinelConn is a connection on which findMaster asks.
type sentinelConn struct{ net.Conn }

// Close puts the address last: the connections of a Sentinel that serves are kept.
func (c sentinelConn) Close() error {
	dialer.Avoid(c.Conn)
	return c.Conn.Close()
}
