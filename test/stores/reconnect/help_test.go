//go:build linux

package reconnect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/test/internal/catalog"
)

var (
	dns   = nameserver.Install()
	must  = expect.OK
	names atomic.Int64
)

const timeout = time.Minute

// newName returns a host name with these addresses.
func newName(ips ...string) string {
	name := fmt.Sprintf("server%d.interlock.test", names.Add(1))
	dns.Set(name, ips...)
	return name
}

func listen(t *testing.T, addr, target string) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.Listen(addr, target)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

// withHost returns addr with another host.
func withHost(addr, host string) string {
	_, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort(host, port)
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func open(t *testing.T, s catalog.Setup, url string) lock.Locker {
	t.Helper()
	l, err := s.Open(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// try takes and releases a new lock.
func try(t *testing.T, l lock.Locker) error {
	h, err := l.TryAcquire(t.Context(), fmt.Sprint("try", names.Add(1)))
	if err == nil {
		_ = h.Release(t.Context())
	}
	return err
}

func isTemporary(err error) bool {
	return errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, lock.ErrRefused) && !errors.Is(err, lock.ErrUnsupported)
}

// wantOutage tries often enough to use up the broken connections, and to log in.
func wantOutage(t *testing.T, what string, l lock.Locker) {
	for range 4 {
		if err := try(t, l); !isTemporary(err) {
			t.Errorf("%s: got %v, want ErrUnavailable", what, err)
			return
		}
		time.Sleep(150 * time.Millisecond) // MySQL repeats an error for 100 ms
	}
}

// candidate is a call of leader.Run that returns errLed as soon as it leads.
type candidate <-chan error

var errLed = errors.New("it has led")

func campaign(t *testing.T, l lock.Locker, name string) candidate {
	result := make(chan error, 1)
	go func() {
		result <- leader.Run(t.Context(), l, name, func(context.Context, leader.Term) error { return errLed }, leader.MayOverlap())
	}()
	return result
}

func (c candidate) want(t *testing.T, what string, want error) {
	select {
	case err := <-c:
		if !errors.Is(err, want) {
			t.Errorf("%s: Run returned %q, want %q", what, err, want)
		}
	case <-time.After(timeout):
		t.Errorf("%s: Run has not returned %q", what, want)
	}
}
