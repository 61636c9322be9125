package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/interlock-go/lock"
)

// probe is a short-lived connection to one particular server, for one request at a time.
type probe struct {
	conn net.Conn
	stop func() bool
}

// newProbe connects to a server. The connection is closed when ctx ends.
func (st *store) newProbe(ctx context.Context, e endpoint) (*probe, error) {
	conn, err := (&client{st: st}).dial(ctx, e, patience)
	if err != nil {
		return nil, err
	}
	return &probe{conn, context.AfterFunc(ctx, func() { conn.Close() })}, nil
}

func (p *probe) close() {
	p.stop()
	p.conn.Close()
}

// greet resumes a session, or creates one if its ID is 0. The answer has the ID 0 if the
// server does not know the session.
func (p *probe) greet(g greeting) (greeting, error) {
	if _, err := p.conn.Write(g.request()); err != nil {
		return greeting{}, err
	}
	g = readGreeting(p.conn)
	return g, hungUp(g.err)
}

func (p *probe) call(op int32, body packet) (*answer, error) {
	if _, err := p.conn.Write(append(packet{}.int(1, op), body...).frame()); err != nil {
		return nil, err
	}
	a, err := readFrame(p.conn)
	if err != nil {
		return nil, err
	}
	a.take(4 + 8) // the request's number and the last zxid
	code := a.int()
	if a.bad {
		return nil, errNonsense
	}
	return a, codeError(code)
}

// configPath lists the members of an ensemble. It is empty on a standalone server.
const configPath = "/zookeeper/config"

// probeSession calls use with a new session at e, and with the members of e's ensemble.
func (st *store) probeSession(ctx context.Context, e endpoint, use func(g greeting, members string) error) error {
	p, err := st.newProbe(ctx, e)
	if err != nil {
		return err
	}
	defer p.close()
	g, err := p.greet(greeting{timeout: lock.DefaultTTL})
	if err != nil {
		return err
	}
	defer p.call(opClose, nil) //nolint:errcheck // otherwise it expires
	a, err := p.call(opGetData, packet{}.text(configPath).flag(false))
	if err != nil {
		return err
	}
	return use(g, a.text())
}

var errSeparate = errors.New("are not members of one ensemble")

// checkSameEnsemble returns errSeparate if two servers keep separate locks, and another
// error if it cannot tell.
func (st *store) checkSameEnsemble(ctx context.Context, known, other endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, min(longAnswer, st.most/2)) // the session must not expire meanwhile
	defer cancel()
	return st.probeSession(ctx, other, func(g greeting, members string) error {
		p, err := st.newProbe(ctx, known)
		if err != nil {
			return err
		}
		defer p.close()
		resumed, err := p.greet(g)
		if err != nil {
			return err
		}
		if resumed.id == g.id {
			_, err = p.call(opClose, nil)
			return err
		}
		// With localSessionsEnabled, members do not know each other's read-only sessions.
		return st.probeSession(ctx, known, func(_ greeting, knownMembers string) error {
			if members != "" && members == knownMembers {
				return nil
			}
			return fmt.Errorf("%v and %v %w", known, other, errSeparate)
		})
	})
}

// checkStandalone refuses a standalone server beside other servers. It skips those that
// are unreachable.
func (st *store) checkStandalone(ctx context.Context, s *session) error {
	l, _ := s.now()
	for _, e := range st.resolver.endpoints() {
		if l == nil || e == l.server || e.isDualStackOf(l.server) {
			continue
		}
		if config, err := s.get(ctx, configPath); err != nil || config.data != "" {
			break
		}
		if err := st.checkSameEnsemble(ctx, l.server, e); errors.Is(err, errSeparate) {
			return fmt.Errorf("%w: %w, so each would grant the same lock: list only the servers of one ensemble", lock.ErrUnsupported, err)
		}
	}
	return nil //nolint:nilerr // only proof refuses a URL
}
