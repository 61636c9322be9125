package testserver

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/interlock-go/lock/internal/harness/child"
)

// Certs are the PEM files of one server with TLS. The server takes clients with
// and without a certificate.
type Certs struct {
	CA        string // signed the server's certificate, which is for 127.0.0.1, ::1, localhost and *.interlock.test
	Cert, Key string // a client's

	serverCert, serverKey string
}

// Client is the configuration of a client that trusts the server and shows the
// client's certificate.
func (c *Certs) Client() (*tls.Config, error) {
	ca, err := os.ReadFile(c.CA)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, errors.New("no certificate in " + c.CA)
	}
	pair, err := tls.LoadX509KeyPair(c.Cert, c.Key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS12}, nil
}

// makeCerts writes a new authority and what it signed into dir.
func makeCerts(dir string) (*Certs, error) {
	in := func(name string) string { return filepath.Join(dir, name) }
	c := &Certs{
		CA:   in("ca.crt"),
		Cert: in("client.crt"), Key: in("client.key"),
		serverCert: in("server.crt"), serverKey: in("server.key"),
	}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	ca := template("authority")
	ca.IsCA, ca.BasicConstraintsValid, ca.KeyUsage = true, true, x509.KeyUsageCertSign
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey)
	if err != nil {
		return nil, err
	}
	if err := writePEM(c.CA, "CERTIFICATE", der); err != nil {
		return nil, err
	}
	if err := issue(ca, caKey, "server", c.serverCert, c.serverKey); err != nil {
		return nil, err
	}
	return c, issue(ca, caKey, "client", c.Cert, c.Key)
}

// makeCertsFor is makeCerts for a server that runs as another user.
func makeCertsFor(as *child.User, dir string) (*Certs, error) {
	c, err := makeCerts(dir)
	if err != nil {
		return nil, err
	}
	return c, errors.Join(as.Own(c.CA), as.Own(c.serverCert), as.Own(c.serverKey))
}

// template is what all certificates have in common. They are good from an hour
// ago, for clocks that jump, and for a day.
func template(name string) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    now.Add(-time.Hour),
		NotAfter:     now.Add(24 * time.Hour),
		DNSNames:     []string{"localhost", "*.interlock.test"},
		IPAddresses:  []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
}

func issue(ca *x509.Certificate, caKey *ecdsa.PrivateKey, name, certFile, keyFile string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.CreateCertificate(rand.Reader, template(name), ca, &key.PublicKey, caKey)
	if err != nil {
		return err
	}
	if err := writePEM(certFile, "CERTIFICATE", der); err != nil {
		return err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writePEM(keyFile, "PRIVATE KEY", secret)
}

func writePEM(file, kind string, der []byte) error {
	return os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}
