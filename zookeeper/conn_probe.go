package zookeeper

import (
	"context"
	"io"
	"net"
	"os"
	"time"
)

// probe is a short-lived connection to one particular server, for one request at a time.
type probe struct {
	conn net.Conn
	stop func() bool
}

// newProbe connects to a server. The connection is closed when ctx ends.
func (st *store) newProbe(ctx context.Context, e endpoint) (*probe, error) {
	conn, err := st.dial(ctx, e, requestTimeout)
	if err != nil {
		return nil, err
	}
	return &probe{conn, context.AfterFunc(ctx, func() { conn.Close() })}, nil
}

func (p *probe) close() {
	p.stop()
	p.conn.Close()
}

// handshake resumes a session, or creates one if its ID is 0. The answer has the ID 0 if the
// server does not know the session.
func (p *probe) handshake(g sessionInfo) (sessionInfo, error) {
	if _, err := p.conn.Write(g.request()); err != nil {
		return sessionInfo{}, err
	}
	g = readSessionInfo(p.conn)
	return g, explainClose(g.err)
}

func (p *probe) call(op int32, body packet) (*decoder, error) {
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
		return nil, errProtocol
	}
	return a, codeError(code)
}

// identify reads a server's origin in a session of its own.
func (st *store) identify(ctx context.Context, e endpoint, limit time.Duration) (origin, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	p, err := st.newProbe(ctx, e)
	if err != nil {
		return origin{}, err
	}
	defer p.close()
	g := st.o.greet(p.conn, sessionInfo{timeout: requestTimeout})
	switch {
	case g.err != nil && ctx.Err() != nil:
		return origin{}, os.ErrDeadlineExceeded
	case g.err != nil:
		return origin{}, explainClose(g.err)
	case g.id == 0:
		return origin{}, errExpiredAtOnce
	}
	_, _ = p.call(opClose, nil) // otherwise it expires
	return g.origin, nil
}

// Parts of the reply to srvr from a server without a quorum.
const (
	srvrReadOnly   = "Mode: read-only"
	srvrNotServing = "not currently serving"
)

// fourLetterCommand sends a four-letter command to a server.
func (st *store) fourLetterCommand(ctx context.Context, e endpoint, word string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	p, err := st.newProbe(ctx, e)
	if err != nil {
		return "", err
	}
	defer p.close()
	if _, err := io.WriteString(p.conn, word); err != nil {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(p.conn, 1<<16))
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return string(text), err
}
