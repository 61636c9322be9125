package redisconn

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Sentinels and Clusters tell the IP addresses of their servers, whose certificates have names.
func TestCertificateOfALearnedAddress(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	expect.OK(t, err)
	about := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"redis-2"}}
	der, err := x509.CreateCertificate(rand.Reader, about, about, &key.PublicKey, key)
	expect.OK(t, err)
	signed, err := x509.ParseCertificate(der)
	expect.OK(t, err)
	server, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}})
	expect.OK(t, err)
	t.Cleanup(func() { server.Close() })
	go func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}
			go func() {
				_ = conn.(*tls.Conn).Handshake()
				conn.Close()
			}()
		}
	}()
	for hosts, trusted := range map[string]bool{"redis-1,redis-2:7": true, "redis-1": false, "redis-2,127.0.0.1": false} {
		u, err := driver.ParseURL("rediss://" + hosts)
		expect.OK(t, err)
		a := ParseAccess(u, "rediss")
		a.TLS.RootCAs = x509.NewCertPool()
		a.TLS.RootCAs.AddCert(signed)
		t.Cleanup(a.OpenDialer(time.Minute).Close)
		conn, err := a.dial(t.Context(), "tcp", server.Addr().(*net.TCPAddr).String(), time.Minute)
		if err == nil {
			conn.Close()
		}
		if (err == nil) != trusted {
			t.Errorf("of the hosts %s: %v", hosts, err)
		}
	}
}
