package latency

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRoute_DelaysRepliesInOrder(t *testing.T) {
	t.Parallel()
	const rtt = 20 * time.Millisecond
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	expect.OK(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", Route(t, rtt)(l.Addr().String()))
	expect.OK(t, err)
	defer client.Close()
	deadline := time.Now().Add(time.Minute)
	l.SetDeadline(deadline)
	server, err := l.Accept()
	expect.OK(t, err)
	client.SetDeadline(deadline)
	server.SetDeadline(deadline)

	want := bytes.Repeat([]byte("0123456789"), bufferSize) // several reads
	go func() {
		defer server.Close()
		io.CopyN(server, server, int64(len(want)))
	}()
	began := time.Now()
	go client.Write(want)
	got, err := io.ReadAll(client)
	expect.OK(t, err)
	if took := time.Since(began); took < rtt || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes after %v, want the same %d after at least %v", len(got), took, len(want), rtt)
	}
}

// BenchmarkRoundTrip shows how close a round trip comes to the 1 ms that it is given.
func BenchmarkRoundTrip(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(b, err)
	defer l.Close()
	go func() {
		if server, err := l.Accept(); err == nil {
			defer server.Close()
			readAll(server, func(data []byte) { server.Write(data) })
		}
	}()
	client, err := net.Dial("tcp", Route(b, time.Millisecond)(l.Addr().String()))
	expect.OK(b, err)
	defer client.Close()
	data := []byte{0}
	for b.Loop() {
		client.Write(data)
		_, err := client.Read(data)
		expect.OK(b, err)
	}
}
