package redisconn

import (
	"context"
	"net"
	"slices"
	"time"
)

// A TLS handshake can cost the server's only thread 10 ms, also if the client has left. A server that
// is short of CPU time then answers nothing for seconds, and looks dead to all Lockers. So a Pool does
// not give up on a handshake, and probes before it begins one that may be needless.

// emptyHello is a TLS record with a ClientHello of no bytes. A server rejects it at a fiftieth of the
// cost of a handshake.
const emptyHello = "\x16\x03\x01\x00\x04\x01\x00\x00\x00"

// isWorthProbing reports whether raw has TLS over TCP, and its name has no other address.
func (p *Pool) isWorthProbing(raw net.Conn) bool {
	_, encrypted := raw.(*secure)
	_, isTCP := raw.RemoteAddr().(*net.TCPAddr)
	return encrypted && isTCP && len(p.addrsOf(raw)) <= 1
}

// probe is the Probe of the connpool.Pool. It asks at the address of the last connection, unless the
// next may lead elsewhere.
func (p *Pool) probe(ctx context.Context) time.Duration {
	last := p.probed.Load()
	mayHaveSwitched := p.options.Addr == FailoverAddr && p.conns.State().Open == 0
	if last == nil || mayHaveSwitched {
		return 0
	}
	addr := last.raw.RemoteAddr().(*net.TCPAddr)
	if d, name := p.originOf(last.raw); d != nil {
		host, _, _ := net.SplitHostPort(name)
		if now, err := d.Lookup(ctx, host); err == nil && !slices.Equal(now, []string{addr.IP.String()}) {
			return 0
		}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return 0
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	sent := time.Now()
	if _, err := conn.Write([]byte(emptyHello)); err != nil {
		return 0
	}
	if _, err := conn.Read(make([]byte, 16)); err != nil {
		return 0
	}
	return time.Since(sent)
}

type patientKey struct{}

// withPatience marks a ctx whose TLS handshake and login end only with it, and not at the client's timeouts.
func withPatience(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

func isPatient(ctx context.Context) bool { return ctx.Value(patientKey{}) != nil }
