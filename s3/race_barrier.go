package s3

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
)

// barrierDelay gives the server time to act on the headers of the second racer.
const barrierDelay = 30 * time.Millisecond

// barrier holds the bodies of the racers back until both have sent their headers. A server that
// checks the condition before it reads the body then fails for certain. Any other gets the writes
// at the same moment, however long each took to connect.
type barrier struct {
	arrived [racers]atomic.Bool
	count   atomic.Int64
	timeout time.Duration // of the first racer's wait for its rival
	opened  chan struct{}
	open    func()
}

func newBarrier(timeout time.Duration) *barrier {
	opened := make(chan struct{})
	return &barrier{timeout: timeout, opened: opened, open: sync.OnceFunc(func() { close(opened) })}
}

func (b *barrier) isOpen() bool {
	select {
	case <-b.opened:
		return true
	default:
		return false
	}
}

func (b *barrier) wait(racer int) {
	if b.isOpen() {
		return
	}
	b.arrived[racer].Store(true)
	switch b.count.Add(1) {
	case 1:
		time.AfterFunc(b.timeout, b.open)
	case racers:
		time.AfterFunc(barrierDelay, b.open)
	}
	<-b.opened
}

// holdBody relies on net/http, which sends the headers before it reads a body of an unknown type.
func (b *barrier) holdBody(racer int) func(*awss3.Options) {
	return intercept(func(next awss3.HTTPClient, r *http.Request) (*http.Response, error) {
		r.Body = heldBody{r.Body, func() { b.wait(racer) }}
		return next.Do(r)
	})
}

type heldBody struct {
	io.ReadCloser
	wait func()
}

func (h heldBody) Read(p []byte) (int, error) {
	h.wait()
	return h.ReadCloser.Read(p)
}
