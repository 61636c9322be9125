package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// vote is the cluster that an address, a name with its addresses, or a whole URL leads to.
type vote struct {
	id        string // empty if there is an error, or no answer yet
	err       error
	conn      *serverConn // to a server of that cluster
	reached   bool        // a server accepted a connection
	denied    bool        // a server answered with an error that will last
	mixed     bool        // the servers belong to several clusters
	unanimous bool        // every server answered with id
}

func (v vote) Identity() string { return v.id }

func idsOf(votes []vote) []string {
	ids := make([]string, len(votes))
	for i, v := range votes {
		ids[i] = v.id
	}
	return ids
}

// tally combines votes. The error is permanent only if that of every vote is.
func tally(votes []vote) vote {
	var all vote
	var failed []errclass.Attempt
	lead := 0 // of the servers that accept the user over those that refuse it
	all.id, _, all.err = clusterpin.Choose(idsOf(votes))
	all.unanimous = true
	for _, v := range votes {
		all.reached = all.reached || v.reached
		all.denied = all.denied || v.denied
		differs := v.id != "" && v.id != all.id
		all.mixed = all.mixed || v.mixed || differs
		all.unanimous = all.unanimous && v.unanimous && v.id == all.id
		switch {
		case v.id != "" && v.id == all.id:
			all.conn = cmp.Or(all.conn, v.conn)
			lead++
		case v.err != nil:
			failed = append(failed, errclass.Attempt{Err: ClassifyError(v.err)})
			if IsRefused(v.err) {
				lead--
			}
		}
	}
	if all.id != "" && lead < 0 { // the members of one cluster have the same users
		all.id = ""
		all.err = fmt.Errorf("%w; most refuse this user", clusterpin.ErrMixed)
		all.mixed = true
	}
	if all.id == "" && all.err == nil {
		all.err = errclass.Login(failed...)
	}
	return all
}

// survey asks every address of every endpoint for its cluster, and returns a vote for each endpoint.
func (c *connector) survey(ctx context.Context, quorum clusterpin.Quorum) []vote {
	lookup := net.DefaultResolver.LookupHost // only the addresses that DNS confirms now
	if quorum == clusterpin.Most {
		lookup = c.dialer.Lookup
	}
	return clusterpin.Poll(len(c.routes), quorum, func(i int) vote {
		endpoint := c.routes[i].endpoint
		host, port, err := net.SplitHostPort(endpoint)
		if err != nil || !c.direct {
			return c.ask(ctx, endpoint, endpoint)
		}
		ips, err := lookup(ctx, host)
		if err != nil {
			return vote{err: err}
		}
		if quorum == clusterpin.Most && len(ips) == 1 { // several names may share it, and the dialer must know which one to follow
			return c.ask(ctx, endpoint, endpoint)
		}
		votes := clusterpin.Poll(len(ips), quorum, func(i int) vote { return c.ask(ctx, endpoint, net.JoinHostPort(ips[i], port)) })
		return tally(inUsedFamilies(ips, votes))
	})
}

// inUsedFamilies leaves out IPv4 or IPv6 if only the other reaches a server, as with localhost.
func inUsedFamilies(ips []string, votes []vote) (kept []vote) {
	var reached []string
	for i, v := range votes {
		if v.reached {
			reached = append(reached, ips[i])
		}
	}
	for i, v := range votes {
		if !errclass.IsUnusedIPVersion(ips[i], reached) {
			kept = append(kept, v)
		}
	}
	return kept
}

func (c *connector) ask(ctx context.Context, endpoint, addr string) vote {
	s, err := c.dial(ctx, endpoint, addr)
	if err != nil {
		return vote{err: err}
	}
	identify := c.identify
	if c.pin.ID() != "" && c.pin.Left() > 0 { // it cannot be followed yet
		identify = c.identifyAtOurID
	}
	id, err := identify(ctx, s)
	return vote{id: id, err: err, conn: s, reached: s.socket.Load() != nil, denied: IsPermanent(err) || errors.Is(err, errNoRaftTerm), unanimous: err == nil}
}

// errMarked means that a marker was written, so the servers must be asked again: those without
// one may belong to different clusters.
var errMarked = fmt.Errorf("%w: the cluster's marker key keeps changing", driver.ErrUnavailable)

// open pins a cluster and connects to it.
func (c *connector) open(ctx context.Context) error {
	if c.direct {
		if err := c.dialer.Await(ctx, c.config.Endpoints, 0); err != nil {
			return err
		}
	}
	c.turn = rand.N(len(c.routes))
	pause := backoff.Exponential{Min: 20 * time.Millisecond, Max: time.Second}
	for began, attempt := time.Now(), 1; ; attempt++ {
		v := c.tryOpen(ctx)
		switch {
		case v.err == nil:
			for _, r := range c.routes {
				c.bg.Go(func() { c.maintain(r) })
			}
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(v.err, errMarked) && attempt < 20:
			continue
		case v.mixed && attempt < 3: // another Locker may just have written the marker
		case v.mixed && c.readOnly: // Checkup reports it, and every request fails
			c.verdict = v.err
			return nil
		case v.mixed, v.denied, time.Since(began) >= RequestTimeout:
			return v.err
		case attempt > 1 && c.logins.user == "" && !cannotServe(v.err): // only a login waits for a connection
			return v.err
		}
		if !backoff.Sleep(ctx, pause.Next()) {
			return errors.Join(ctx.Err(), v.err)
		}
	}
}

func (c *connector) tryOpen(ctx context.Context) vote {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	votes := c.survey(ctx, clusterpin.Most)
	all := tally(votes)
	if all.err != nil {
		return all
	}
	if !isMarked(all.id) && !c.readOnly {
		ctx, cancel := context.WithTimeout(withToken(ctx, all.conn.token), RequestTimeout)
		defer cancel()
		if _, err := createMarker(ctx, all.conn.kv(), c.prefix); !IsRefused(err) { // Open needs neither space nor write access
			return vote{err: cmp.Or(err, errMarked)}
		}
	}
	c.pin.Set(all.id)
	c.installPinned(votes)
	return all
}

func (c *connector) installPinned(votes []vote) {
	for i, v := range votes {
		if v.id == c.pin.ID() {
			c.install(c.routes[i], nil, v.conn)
		}
	}
}

// reconsider finds out whether the cluster was replaced, or refuses this client at every address.
func (c *connector) reconsider() {
	ctx, cancel := context.WithTimeout(c.life, dialer.CallbackTimeout)
	defer cancel()
	votes := c.survey(ctx, clusterpin.All)
	all := tally(votes)
	if all.unanimous && errors.Is(c.verify(ctx, all.conn), clusterpin.ErrForeign) { // a survey tests no lease
		c.pin.Follow(idsOf(votes))
	}
	c.installPinned(votes)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdict = nil
	if IsPermanent(all.err) && c.allRefuseLocked() {
		c.verdict = all.err
	}
}
