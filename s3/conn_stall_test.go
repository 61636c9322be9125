package s3

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var dns = nameserver.Install()

func TestRenew_CallerGivesUpInStallOfFullServerKeepsTheConnection(t *testing.T) {
	expect.Slow(t)
	m := startMock(t)
	proxy, err := faultproxy.New(m.Listener.Addr().String())
	expect.OK(t, err)
	t.Cleanup(proxy.Close)
	s, l := openStore(t, "s3://key:S3CR3T@shop/locks?endpoint=http://"+proxy.Addr())
	h, err := l.TryAcquire(expect.Context(t), "held", lock.TTL(time.Hour))
	expect.OK(t, err)
	_, err = lock.Inspect(expect.Context(t), l, "held") // on a busy machine net/http may drop a connection after a write
	expect.OK(t, err)

	proxy.SetMode(faultproxy.Refuse)
	stall, endStall := context.WithCancel(expect.Context(t))
	m.setFault(func(http.ResponseWriter, *http.Request) bool {
		<-stall.Done()
		return false
	})
	for _, millis := range []int{1000, 50, 50, 50, 50, 50} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(millis)*time.Millisecond)
		if _, err := s.bucket.Read(ctx, []string{"other"}); err == nil { // below the lease layer, which would lengthen the timeout
			t.Error("a call succeeded during the stall")
		}
		cancel()
	}
	endStall()
	expect.Within(t, 20*time.Second, "a renewal", func() bool { return h.Confirm(expect.Context(t)) == nil })
}

func TestTryAcquire_RememberedAddressRefusesIsUnavailable(t *testing.T) {
	m := startMock(t)
	dns.Set("storage.test", "127.0.0.1")
	_, l := openStore(t, strings.Replace(m.url(), "127.0.0.1", "storage.test", 1))
	m.failNext(-1, http.MethodGet, http.StatusForbidden, "InvalidAccessKeyId")
	dns.Fail("storage.test")
	m.CloseClientConnections()
	_, err := l.TryAcquire(expect.Context(t), "name")
	wantError(t, err, lock.ErrUnavailable, "rejects the credentials")
}
