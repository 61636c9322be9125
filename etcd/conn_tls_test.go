package etcd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// Somebody will renew a certificate that has expired, and waiters go on then. That of a
// stranger stays wrong.
func TestWrongCertificates(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil)
	server.EnableHTTP2 = true
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	known := x509.NewCertPool()
	known.AddCert(server.Certificate())
	for _, c := range []struct {
		config *tls.Config
		passes bool
		says   string
	}{
		{&tls.Config{RootCAs: known, Time: func() time.Time { return time.Now().AddDate(200, 0, 0) }}, true, "expired"},
		{&tls.Config{RootCAs: x509.NewCertPool()}, false, "unknown authority"},
	} {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{server.Listener.Addr().String()}, TLS: c.config, Logger: zap.NewNop()})
		must(t, err)
		t.Cleanup(func() { client.Close() })
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := New(ctx, client, Options{}); err == nil || errors.Is(err, lock.ErrUnavailable) != c.passes || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%v; want one that says %q, and is temporary: %t", err, c.says, c.passes)
		}
	}
}

func TestConfirm_TLSConnectionIsCut_Reconnects(t *testing.T) {
	t.Parallel()
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{TLS: true})
	_, proxy := proxied(t, e)
	url, certs := "etcds://"+proxy.Addr(), e.Certs()
	if _, err := lock.Open(t.Context(), url); !errors.Is(err, lock.ErrRefused) {
		t.Errorf("without the CA: %v, want ErrRefused", err)
	}
	h := acquire(t, openURL(t, url+"?ca="+certs.CA+"&cert="+certs.Cert+"&key="+certs.Key), "n")
	proxy.Cut()
	must(t, h.Confirm(t.Context()))
}

func TestTryAcquire_UntrustedCertificateAtARememberedAddress_Unavailable(t *testing.T) {
	t.Parallel()
	o := testserver.EtcdOptions{TLS: true}
	ours, foreign := testserver.NeedEtcd(t, o), testserver.NeedEtcd(t, o)
	a, certs := addressOf(t, ours.Members[0]), ours.Certs()
	host, endpoint := a.named()
	l := openURL(t, "etcds://"+endpoint+"?ca="+certs.CA+"&cert="+certs.Cert+"&key="+certs.Key)
	names.Fail(host)
	a.passTo(t, foreign)
	neverGranted(t, 2*time.Second, "n", l)
	a.passTo(t, ours)
	acquire(t, l, "n")
}
