// Package nameserver is a DNS server on loopback, whose names a test moves and breaks one by one.
package nameserver

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Server answers queries for IPv4 addresses. Other names than its own do not exist.
type Server struct {
	socket net.PacketConn

	mu      sync.Mutex
	records map[string]record
}

type record struct {
	ips     []netip.Addr
	delay   time.Duration
	failed  bool
	removed bool
	rotates bool
}

// Start returns a Server on a free UDP port.
func Start() (*Server, error) {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := &Server{socket: socket, records: make(map[string]record)}
	go s.serve()
	return s, nil
}

// Install starts a Server and makes it the resolver of this process. Call it before any
// goroutine dials, as in the declaration of a package's variable. It panics on an error.
func Install() *Server {
	s, err := Start()
	if err != nil {
		panic(err)
	}
	net.DefaultResolver = Resolver(s.Addr())
	return s
}

// Resolver returns a resolver that asks only the Server at addr, and the hosts file.
func Resolver(addr string) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", addr)
	}}
}

// Addr returns the Server's ip:port.
func (s *Server) Addr() string { return s.socket.LocalAddr().String() }

// Close stops the Server.
func (s *Server) Close() error { return s.socket.Close() }

// Set gives name these IPv4 addresses, and ends its faults.
func (s *Server) Set(name string, ips ...string) {
	s.change(name, func(r *record) {
		*r = record{}
		for _, ip := range ips {
			r.ips = append(r.ips, netip.MustParseAddr(ip))
		}
	})
}

// Fail answers queries for name with SERVFAIL, until Set.
func (s *Server) Fail(name string) { s.change(name, func(r *record) { r.failed = true }) }

// Remove answers that name does not exist, until Set.
func (s *Server) Remove(name string) { s.change(name, func(r *record) { *r = record{removed: true} }) }

// Rotate puts only one address of name into each answer, each in turn, until Set.
func (s *Server) Rotate(name string) { s.change(name, func(r *record) { r.rotates = true }) }

// Delay holds the answers for name back, until Set. An hour stands for a silent nameserver.
func (s *Server) Delay(name string, d time.Duration) { s.change(name, func(r *record) { r.delay = d }) }

func (s *Server) change(name string, edit func(*record)) {
	name = strings.ToLower(strings.TrimSuffix(name, ".")) + "."
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[name]
	edit(&r)
	s.records[name] = r
}

func (s *Server) serve() {
	for {
		query := make([]byte, 1500)
		n, from, err := s.socket.ReadFrom(query)
		if err != nil {
			return
		}
		if reply, delay := s.answer(query[:n]); reply != nil {
			time.AfterFunc(delay, func() { _, _ = s.socket.WriteTo(reply, from) }) // the client asks again
		}
	}
}

// answer returns nil for a malformed query.
func (s *Server) answer(query []byte) ([]byte, time.Duration) {
	const header, typeA, serverFailure, nameError = 12, 1, 2, 3
	var name strings.Builder
	at := header
	for ; at < len(query) && query[at] > 0 && at+1+int(query[at]) < len(query); at += 1 + int(query[at]) {
		name.WriteString(strings.ToLower(string(query[at+1:at+1+int(query[at])])) + ".")
	}
	if at+5 > len(query) {
		return nil, 0
	}
	s.mu.Lock()
	r, known := s.records[name.String()]
	wantsIPv4 := binary.BigEndian.Uint16(query[at+1:]) == typeA
	if r.rotates && wantsIPv4 && len(r.ips) > 1 {
		r.ips = slices.Concat(r.ips[1:], r.ips[:1])
		s.records[name.String()] = r
		r.ips = r.ips[:1]
	}
	s.mu.Unlock()
	reply := query[:at+5]
	reply[2], reply[3] = 0x85, 0x80 // an authoritative response, with recursion
	clear(reply[6:header])
	switch {
	case r.failed:
		reply[3] |= serverFailure
	case !known, r.removed:
		reply[3] |= nameError
	case wantsIPv4:
		reply[7] = byte(len(r.ips))
		for _, ip := range r.ips {
			reply = append(append(reply, 0xc0, header, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4), ip.AsSlice()...)
		}
	}
	return reply, r.delay
}
