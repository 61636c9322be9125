package s3

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// slowWriter returns from each write only after the server has acted on it, as on a busy machine.
type slowWriter struct{ net.Conn }

func (c slowWriter) Write(p []byte) (int, error) {
	defer time.Sleep(time.Millisecond)
	return c.Conn.Write(p)
}

func confirmPuts(c net.Conn) {
	for requests := bufio.NewReader(c); ; {
		r, err := http.ReadRequest(requests)
		if err != nil {
			return
		}
		io.Copy(io.Discard, r.Body)
		io.WriteString(c, "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: 1\r\n\r\n\n")
	}
}

func TestPut_ReplyBeforeTheWriteReturnsKeepsTheConnection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var dials atomic.Int64
		transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			client, server := net.Pipe()
			go confirmPuts(server)
			return slowWriter{client}, nil
		}}
		defer transport.CloseIdleConnections()
		b := newBucket(awss3.Options{
			Region: "us-east-1", BaseEndpoint: new("http://127.0.0.1:1"), UsePathStyle: true, HTTPClient: &http.Client{Transport: transport},
		}, Options{Bucket: "shop"})
		for range 3 {
			_, err := b.putOnce(expect.Context(t), &lease.Change{Key: "name", Data: `{"v":1}`})
			expect.OK(t, err)
			time.Sleep(time.Second)
		}
		if dials.Load() != 1 {
			t.Errorf("three writes used %d connections", dials.Load())
		}
	})
}
