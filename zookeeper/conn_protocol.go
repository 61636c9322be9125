package zookeeper

import (
	"encoding/binary"
	"io"
)

// ZooKeeper's protocol consists of frames: a length, and a body of that length. All
// numbers are big-endian. Texts, bytes and lists begin with their length.

// Operations in a request's header.
const (
	opCreate        = 1
	opDelete        = 2
	opExists        = 3
	opGetData       = 4
	opSetData       = 5
	opGetACL        = 6
	opSync          = 9
	opPing          = 11
	opChildren      = 12
	opCheck         = 13
	opMulti         = 14
	opCreate2       = 15
	opRemoveWatches = 18
	opContainer     = 19
	opCreateTTL     = 21 // only in answers
	opAuth          = 100
	opClose         = -11
	opError         = -1
)

// Request numbers of messages that are not answers to a call.
const (
	xidEvent = -1
	xidPing  = -2
	xidAuth  = -4

	xidOrigin = 1<<31 - 1 // see greet
)

// statSize is the length of a node's stat.
const statSize = 68

// maxFrameSize limits the length of an answer. The longest answer is a list of names, and
// this limit has room for 100,000.
const maxFrameSize = 16 << 20

// packet is a request's body while it is being written.
type packet []byte

func (p packet) int(ns ...int32) packet {
	for _, n := range ns {
		p = binary.BigEndian.AppendUint32(p, uint32(n))
	}
	return p
}

func (p packet) long(n int64) packet {
	return binary.BigEndian.AppendUint64(p, uint64(n))
}

func (p packet) flag(b bool) packet {
	if b {
		return append(p, 1)
	}
	return append(p, 0)
}

func (p packet) text(s string) packet {
	return append(p.int(int32(len(s))), s...)
}

// frame returns the packet with its length before it.
func (p packet) frame() []byte {
	return append(packet(make([]byte, 0, len(p)+4)).int(int32(len(p))), p...)
}

// decoder has the unread rest of a server's answer. It is not trusted: reading beyond its end
// returns zero, and sets bad.
type decoder struct {
	p   []byte
	bad bool
}

func (a *decoder) take(n int) []byte {
	if n < 0 || n > len(a.p) {
		a.p, a.bad = nil, true
		return nil
	}
	p := a.p[:n]
	a.p = a.p[n:]
	return p
}

func (a *decoder) int() int32 {
	if p := a.take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

func (a *decoder) long() int64 {
	if p := a.take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

func (a *decoder) flag() bool {
	p := a.take(1)
	return p != nil && p[0] != 0
}

func (a *decoder) text() string {
	if n := a.int(); n != -1 { // -1 means none
		return string(a.take(int(n)))
	}
	return ""
}

func (a *decoder) skipString() { a.take(int(a.int())) }

// readFrame reads a frame's body. It never allocates much more memory than the bytes that
// arrive, whatever length the frame claims.
func readFrame(r io.Reader) (*decoder, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxFrameSize {
		return nil, errProtocol
	}
	if n <= 4096 {
		p := make([]byte, n)
		_, err := io.ReadFull(r, p)
		return &decoder{p: p}, err
	}
	p, err := io.ReadAll(io.LimitReader(r, int64(n)))
	if err == nil && len(p) < int(n) {
		err = io.ErrUnexpectedEOF
	}
	return &decoder{p: p}, err
}
