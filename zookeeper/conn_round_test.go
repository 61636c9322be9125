package zookeeper

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestOpen_UntrustedCertificate_RefusedOnlyByAllServers(t *testing.T) {
	t.Parallel()
	untrusted := httptest.NewUnstartedServer(nil)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	addr := untrusted.Listener.Addr().String()
	down := "127.0.0.1:" + testserver.NeedPort(t)
	for want, addrs := range map[error][]string{lock.ErrRefused: {addr}, lock.ErrUnavailable: {addr, down}} {
		if _, err := New(t.Context(), addrs, Options{TLS: new(tls.Config)}); !errors.Is(err, want) {
			t.Errorf("%d addresses: %v, want %v", len(addrs), err, want)
		}
	}
}
