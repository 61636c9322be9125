//go:build linux

package reconnect

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// The servers run for 5 ms in every 100, as under a pod's CPU limit. Needless handshakes would use up
// that time, and no renewal would be answered.
func TestThrottledServer_TLS_HeldLocksSurvive_Long(t *testing.T) {
	const lockers, callersEach = 20, 8
	for _, name := range []string{"redis", "redlock"} {
		t.Run(name, func(t *testing.T) {
			d := catalog.Named(name).Deploy(t, catalog.Options{TLS: true})
			url := catalog.WithQuery(d.URL, "ca="+useCostlyCert(t, d))
			if name == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off")
			}
			held := make(map[lock.Locker]*lock.Handle)
			for i := range lockers {
				l := open(t, d.Setup, url)
				h, err := l.Acquire(bounded(t), fmt.Sprint("held", i))
				must(t, err)
				held[l] = h
			}

			ctx, cancel := context.WithTimeout(t.Context(), defaultTTL*3/2)
			defer cancel()
			var all sync.WaitGroup
			for _, s := range d.Servers {
				all.Go(func() { throttle(ctx, t, s) })
			}
			var grants atomic.Int64
			for l := range held {
				for range callersEach {
					all.Go(func() { grants.Add(lockUntilDone(ctx, l)) })
				}
			}
			all.Wait()

			t.Logf("%d grants", grants.Load())
			if grants.Load() < lockers*callersEach {
				t.Error("want at least one grant for each caller")
			}
			for _, h := range held {
				if err := h.Err(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func throttle(ctx context.Context, t *testing.T, s catalog.Server) {
	for ctx.Err() == nil {
		if err := s.Pause(); err != nil {
			t.Error(err)
		}
		time.Sleep(95 * time.Millisecond)
		if err := s.Resume(); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// lockUntilDone takes and releases a lock of its own, each time with a request's deadline.
func lockUntilDone(ctx context.Context, l lock.Locker) (grants int64) {
	name := fmt.Sprint("busy", names.Add(1))
	for ctx.Err() == nil {
		request, cancel := context.WithTimeout(ctx, 2*time.Second)
		if lock.Do(request, l, name, func(context.Context, *lock.Handle) error { return nil }) == nil {
			grants++
		}
		cancel()
	}
	return grants
}

// useCostlyCert gives the Redis servers a certificate with an RSA key of 4,096 bits, and returns its file.
func useCostlyCert(t *testing.T, d *catalog.Deployment) string {
	key, err := rsa.GenerateKey(rand.Reader, 4096)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	must(t, err)
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key")
	must(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	must(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600))
	admin := d.Admin.(*catalog.Redis)
	for _, server := range admin.Masters {
		must(t, admin.Client(t, server).Do(bounded(t), "config", "set", "tls-cert-file", certFile, "tls-key-file", keyFile).Err())
	}
	return certFile
}
