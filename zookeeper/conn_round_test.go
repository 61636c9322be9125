package zookeeper

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"testing"

	"github.com/interlock-go/lock"
)

func TestOpen_UntrustedCertificate_RefusedOnlyByAllServers(t *testing.T) {
	t.Parallel()
	untrusted := httptest.NewUnstartedServer(nil)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	addr := untrusted.Listener.Addr().String()
	down := proxyAt(t, "127.0.0.1:0", addr)
	down.Close()
	for want, addrs := range map[error][]string{lock.ErrRefused: {addr}, lock.ErrUnavailable: {addr, down.Addr()}} {
		if _, err := New(t.Context(), addrs, Options{TLS: new(tls.Config)}); !errors.Is(err, want) {
			t.Errorf("%d addresses: %v, want %v", len(addrs), err, want)
		}
	}
}
