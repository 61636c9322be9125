package zookeeper

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// frame is bytes with their length before them.
func frame(body []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
}

// ints are numbers as they are on the wire, of four bytes each.
func ints(ns ...int32) (p []byte) {
	for _, n := range ns {
		p = binary.BigEndian.AppendUint32(p, uint32(n))
	}
	return p
}

// liar is a server that first sends greet on each connection, and then answers each
// request with the result of answer for its number and operation. If that is nil, it
// reports that a node was created.
func liar(t *testing.T, greet func() []byte, answer func(xid, op int32) []byte) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	serve := func(conn net.Conn) {
		defer conn.Close()
		r := bufio.NewReader(conn)
		for first := true; ; first = false {
			var head [4]byte
			if _, err := io.ReadFull(r, head[:]); err != nil {
				return
			}
			body := make([]byte, min(binary.BigEndian.Uint32(head[:]), 1<<20))
			if _, err := io.ReadFull(r, body); err != nil {
				return
			}
			var reply []byte
			if first {
				reply = greet()
			} else {
				xid, op := int32(binary.BigEndian.Uint32(body)), int32(binary.BigEndian.Uint32(body[4:]))
				if xid < 0 || answer == nil {
					continue // a ping, or a server that only greets
				}
				if reply = answer(xid, op); reply == nil {
					body := wire.Packet{}.Text("/interlock")
					if op == wire.OpGetACL {
						body = wire.Packet{}.Int(1, zk.PermAll).Text("world").Text("anyone")
					}
					reply = frame(slices.Concat(ints(xid, 0, 1, 0), body, make([]byte, wire.StatSize)))
				}
			}
			if _, err := conn.Write(reply); err != nil {
				return
			}
		}
	}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serve(conn)
		}
	}()
	return l.Addr().String()
}

// proper is a greeting as it should be.
var proper = frame(append(ints(0, 4000, 1, 1, 16), make([]byte, 17)...))

// A server that took longer for its greeting than the session lives says that the
// session has expired. That is no reason to give up.
func TestSessionEndsBeforeGreeting(t *testing.T) {
	var sessions atomic.Int64
	addr := liar(t, func() []byte {
		if sessions.Add(1)%2 == 1 {
			return frame(ints(0, 0, 7, -112))
		}
		return proper
	}, func(int32, int32) []byte { return nil })
	l, err := lock.Open(t.Context(), "zookeeper://"+addr+"?tick=200ms")
	must(t, err)
	must(t, l.Close())
}

func TestOpen_LoginCheckGetsNoAnswer_IsUnavailable(t *testing.T) {
	addr := liar(t, func() []byte { return proper }, func(xid, op int32) []byte {
		switch op {
		case wire.OpGetACL: // it does not list the login
			return frame(append(ints(xid, 0, 1, 0, 0), make([]byte, wire.StatSize)...))
		case wire.OpMulti:
			return frame(nil)
		}
		return nil
	})
	if _, err := lock.Open(t.Context(), "zookeeper://"+addr+"?tick=200ms"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
}

// A server greets nobody from a host that has too many connections already.
func TestTooManyConnections(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, Settings: []string{"maxClientCnxns=3"}})
	for range 3 {
		c, err := net.Dial("tcp", z.Addrs()[0])
		must(t, err)
		defer c.Close()
	}
	_, err := New(t.Context(), z.Addrs(), Options{Tick: z.Tick})
	if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "maxClientCnxns") {
		t.Errorf("one connection too many: %v, want %v that names the setting", err, lock.ErrUnavailable)
	}
}

// No answer of a server can crash the process or exhaust its memory.
func TestServerTalksNonsense(t *testing.T) {
	noise := func(n int) []byte {
		random := rand.New(rand.NewPCG(1, uint64(n)))
		p := make([]byte, n)
		for i := range p {
			p[i] = byte(random.Uint32())
		}
		return p
	}
	whole := func(body ...int32) func(xid, op int32) []byte { // an answer without an error, and its body
		return func(xid, _ int32) []byte { return frame(ints(append([]int32{xid, 0, 1, 0}, body...)...)) }
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	var connections atomic.Int64
	running := make(chan struct{}, 5)
	var wg sync.WaitGroup
	for name, c := range map[string]struct {
		sessionInfo []byte
		answer      func(xid, op int32) []byte
	}{
		"a greeting that is cut short":          {frame(ints(0, 4000)), nil},
		"an empty greeting":                     {frame(nil), nil},
		"a greeting of 2 GB":                    {ints(math.MaxInt32, 0, 4000), nil},
		"a greeting of a negative length":       {ints(-1, 0, 4000), nil},
		"a web server":                          {[]byte("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"), nil},
		"random bytes for a greeting":           {noise(300), nil},
		"an answer shorter than its header":     {proper, func(xid, _ int32) []byte { return frame(ints(xid, 0)) }},
		"an answer of no byte":                  {proper, func(int32, int32) []byte { return frame(nil) }},
		"an answer of 2 GB":                     {proper, func(int32, int32) []byte { return ints(math.MaxInt32, 1, 2, 3) }},
		"an answer of a negative length":        {proper, func(int32, int32) []byte { return ints(-5, 1, 2, 3) }},
		"an answer without its body":            {proper, whole()},
		"a body that is cut short":              {proper, whole(14, 0)},
		"a body with a list of 2 billion":       {proper, whole(math.MaxInt32, 0, 0)},
		"a body with a text of negative length": {proper, whole(1, -7, 0, 0, 0, 0)},
		"a notice that is cut short":            {proper, func(int32, int32) []byte { return frame(ints(-1, 0, 1, 0, 1)) }},
		"an answer to another request":          {proper, func(xid, _ int32) []byte { return frame(ints(xid+7, 0, 1, 0)) }},
		"random bytes":                          {proper, func(xid, op int32) []byte { return noise(int(xid)%50 + int(op+11) + 1) }},
		"random bytes behind a header": {proper, func(xid, op int32) []byte {
			return frame(append(ints(xid, 0, 1, 0), noise(int(xid)%40+int(op+11))...))
		}},
	} {
		for _, late := range []bool{false, true} { // from the first answer on, or in the first lock's
			if late && c.answer == nil {
				continue
			}
			name, answer := name, c.answer
			if late {
				name += ", later"
				answer = func(xid, op int32) []byte {
					if op != wire.OpMulti && op != wire.OpCreate2 {
						return nil
					}
					return c.answer(xid, op)
				}
			}
			greet := func() []byte {
				if c.answer != nil {
					connections.Add(1)
				}
				return c.sessionInfo
			}
			wg.Go(func() {
				running <- struct{}{}
				defer func() { <-running }()
				t.Run(name, func(t *testing.T) { nonsense(t, greet, answer) })
			})
		}
	}
	wg.Wait()
	runtime.ReadMemStats(&after)
	if mb := (after.TotalAlloc - before.TotalAlloc) >> 20; int64(mb) > 20+3*connections.Load() { // zk.Conn has two buffers of 1.5 MB
		t.Errorf("it cost %d MB", mb)
	}
}

func nonsense(t *testing.T, greet func() []byte, answer func(xid, op int32) []byte) {
	addr := liar(t, greet, answer)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	l, err := lock.Open(ctx, "zookeeper://"+addr+"?tick=200ms", lock.TTL(4*time.Second))
	if err == nil {
		_, err = l.Acquire(ctx, "n")
		must(t, l.Close())
	}
	if !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%v, want that the store is unavailable", err)
	}
}

// The connection changes while a try looks at the queue. The next server may lag, and still
// have the node of a lock that the caller has released.
func TestTryWhileTheConnectionChanges(t *testing.T) {
	t.Parallel()
	stat := func(owner int64, children int32) wire.Packet {
		return wire.Packet{}.Long(5).Long(5).Long(0).Long(0).Int(0, 0, 0).Long(owner).Int(0, children).Long(5)
	}
	addr := liar(t, func() []byte { return proper }, func(xid, op int32) []byte {
		ok := wire.Packet(ints(xid, 0, 1, 0))
		switch op {
		case wire.OpExists:
			return frame(append(ok, stat(0, 1)...))
		case wire.OpSync:
			return append(frame(ok.Text("/interlock")), frame(nil)...) // the second frame breaks the connection
		case wire.OpChildren:
			return frame(append(ok.Int(1).Text(seatOf("A")+"~0000000001"), stat(0, 1)...))
		case wire.OpGetData:
			return frame(append(ok.Text("4000 old"), stat(7, 0)...))
		}
		return nil
	})
	st := storeOn(t, []string{addr}, Options{Tick: 200 * time.Millisecond})
	c := claim(st, "n")
	c.TTL = 4 * time.Second
	if err := c.Take(t.Context()); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("after a change of the connection: %v, want ErrUnavailable", err)
	}
}
