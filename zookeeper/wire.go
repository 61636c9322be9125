package zookeeper

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/go-zookeeper/zk"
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
	opSync          = 9
	opPing          = 11
	opChildren      = 12
	opCheck         = 13
	opMulti         = 14
	opCreate2       = 15 // only in answers, like opCreateTTL
	opRemoveWatches = 18
	opContainer     = 19
	opCreateTTL     = 21
	opAuth          = 100
	opClose         = -11
	opError         = -1
)

// Request numbers of messages that are not answers to a call.
const (
	xidEvent = -1
	xidPing  = -2
	xidAuth  = -4
)

// statSize is the length of a node's stat.
const statSize = 68

// mostAnswer limits the length of an answer. The longest answer is a list of names, and
// this limit has room for 100,000.
const mostAnswer = 16 << 20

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

// answer is the unread rest of a server's answer. It is not trusted: reading beyond its end
// returns zero, and sets bad.
type answer struct {
	p   []byte
	bad bool
}

var errNonsense = errors.New("this is not how a ZooKeeper server answers")

func (a *answer) take(n int) []byte {
	if n < 0 || n > len(a.p) {
		a.p, a.bad = nil, true
		return nil
	}
	p := a.p[:n]
	a.p = a.p[n:]
	return p
}

func (a *answer) int() int32 {
	if p := a.take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

func (a *answer) long() int64 {
	if p := a.take(8); p != nil {
		return int64(binary.BigEndian.Uint64(p))
	}
	return 0
}

func (a *answer) flag() bool {
	p := a.take(1)
	return p != nil && p[0] != 0
}

func (a *answer) text() string {
	if n := a.int(); n != -1 { // -1 means none
		return string(a.take(int(n)))
	}
	return ""
}

func (a *answer) skipString() { a.take(int(a.int())) }

// stat has the fields of a node's stat that matter here.
type stat struct {
	created  int64 // the transaction that created it: its czxid
	changed  int64 // the transaction that last wrote it: its mzxid
	mtime    int64 // when that was, in milliseconds since 1970 by the leader's clock
	version  int32 // the number of writes
	owner    int64 // its session, if it is ephemeral
	children int32
}

// ephemeral reports whether the node ends with a session. A container has a special value
// as its owner.
func (s *stat) ephemeral() bool { return s.owner != 0 && s.owner != math.MinInt64 }

// readFrame reads a frame's body. It never allocates much more memory than the bytes that
// arrive, whatever length the frame claims.
func readFrame(r io.Reader) (*answer, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > mostAnswer {
		return nil, errNonsense
	}
	if n <= 4096 {
		p := make([]byte, n)
		_, err := io.ReadFull(r, p)
		return &answer{p: p}, err
	}
	p, err := io.ReadAll(io.LimitReader(r, int64(n)))
	if err == nil && len(p) < int(n) {
		err = io.ErrUnexpectedEOF
	}
	return &answer{p: p}, err
}

// refusals are the codes that mean that a request was not carried out.
var refusals = map[int32]error{
	-6: errors.New("the servers do not know this operation: they are older than 3.5"),
	-8: zk.ErrBadArguments, -101: zk.ErrNoNode, -102: zk.ErrNoAuth, -103: zk.ErrBadVersion, -108: zk.ErrNoChildrenForEphemerals,
	-110: zk.ErrNodeExists, -111: zk.ErrNotEmpty, -114: zk.ErrInvalidACL, -115: zk.ErrAuthFailed,
	-125: errors.New("a quota is used up"), -127: errors.New("the servers throttle requests"),
}

// refused is the error for such a code.
type refused struct{ error }

func (r refused) Unwrap() error { return r.error }

// codeError returns the error of an answer's code. After an error that is not a refusal,
// the request may have been partly carried out.
func codeError(code int32) error {
	const expired, moved, tooLate = -112, -118, -122
	switch err := refusals[code]; {
	case code == 0:
		return nil
	case err != nil:
		return refused{err}
	case code == expired:
		return zk.ErrSessionExpired
	case code == moved:
		return zk.ErrSessionMoved
	case code <= -100 && code != tooLate:
		return refused{fmt.Errorf("the server's error %d", code)}
	}
	return fmt.Errorf("the server's error %d", code)
}
