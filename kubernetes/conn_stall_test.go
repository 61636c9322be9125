package kubernetes

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRenew_CallerGivesUpInStallOfFullServerKeepsTheConnection(t *testing.T) {
	expect.Slow(t)
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			m := startMock(t)
			server := m.Server
			if protocol == "HTTP1" {
				server = httptest.NewTLSServer(m)
				t.Cleanup(server.Close)
			}
			proxy, err := faultproxy.New(server.Listener.Addr().String())
			must(t, err)
			t.Cleanup(proxy.Close)
			backend, err := lock.OpenBackend(bounded(t), m.url(t, fixedToken)+"&server=https://"+proxy.Addr())
			must(t, err)
			l, err := lock.New(backend)
			must(t, err)
			defer l.Close()
			h, err := l.TryAcquire(bounded(t), "held", lock.TTL(time.Hour))
			must(t, err)
			_, err = lock.Inspect(bounded(t), l, "held") // on a busy machine net/http may drop a connection after a write
			must(t, err)

			proxy.SetMode(faultproxy.Refuse)
			stall, endStall := context.WithCancel(bounded(t))
			m.setFault(func(http.ResponseWriter, *http.Request) bool {
				<-stall.Done()
				return false
			})
			for _, millis := range []int{1000, 50, 50, 50, 50, 50} {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(millis)*time.Millisecond)
				if _, err := backend.(*store).leases.Read(ctx, []string{"other"}); err == nil { // below the lease layer, which would lengthen the timeout
					t.Error("a call succeeded during the stall")
				}
				cancel()
			}
			endStall()
			expect.Within(t, 20*time.Second, "a renewal", func() bool { return h.Confirm(bounded(t)) == nil })
		})
	}
}
