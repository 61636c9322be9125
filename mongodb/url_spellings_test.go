package mongodb

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestURL_OptionsOfOtherDrivers_AreAccepted(t *testing.T) {
	for _, query := range []string{
		"", "authMechanism=DEFAULT", "wtimeout=5&maxLifeTimeMS=5&safe=true&slaveOk=true&connect=replicaSet",
		"readPreference=primary&appname=MongoDB%20Compass&directConnection=True&ssl=False",
		"ssl=true&TLS=1&tlsAllowInvalidCertificates=true&tlsAllowInvalidHostnames=true",
		"tlsDisableCertificateRevocationCheck=true", "useNewUrlParser=true&gssapiServiceName=mongodb",
		"3t.uriVersion=3&3t.connection.name=shop&3t.alwaysShowAuthDB=true&3t.sslTlsVersion=TLS",
	} {
		if _, o, err := parse("mongodb://u:p@127.0.0.1:1/?" + query); err != nil || o.Auth.AuthMechanism != "" {
			t.Errorf("%s: got %v, want the default login", query, err)
		}
	}
}

func TestURL_SecurityThatCannotBeHonoured_IsRefused(t *testing.T) {
	for query, want := range map[string]string{
		"tls=true&tlsInsecure=false&tlsAllowInvalidCertificates=true": "turns off a check",
		"tls=true&tlsInsecure=true&tlsAllowInvalidHostnames=false":    "turns off a check",
		"ssl=true&tls=false":            "conflicts",
		"w=majority;ssl=true":           "separate parameters",
		"tlsCRLFile=a":                  "revocation",
		"3t.ssh=true":                   "tunnel",
		"3t.rootCAPath=a":               "tlsCAFile",
		"proxyPassword=S3CR3T":          "tunnel",
		"sslPEMKeyFile=a&ssl_keyfile=b": "only one certificate",
	} {
		_, _, err := parse("mongodb://127.0.0.1:1/?" + query)
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), expect.Secret) {
			t.Errorf("%s: got %v, want ErrInvalid with %q and no secret", query, err, want)
		}
	}
}

// checkVerification tries the options for TLS on a server whose certificate is not for wrong.test.
func checkVerification(t *testing.T, addr, ca string, connect func(url string) error) {
	names.Set("wrong.test", "127.0.0.1")
	for query, want := range map[string]string{
		"ssl_ca_certs=" + ca:                                 "not wrong.test",
		"tlsAllowInvalidHostnames=false&tlsCAFile=" + ca:     "not wrong.test",
		"tlsAllowInvalidHostnames=true&tlsCAFile=" + ca:      "",
		"sslInvalidHostNameAllowed=true":                     "unknown authority",
		"sslValidate=false":                                  "",
		"tlsInsecure=true&tlsAllowInvalidCertificates=false": "x509",
	} {
		err := connect("mongodb://" + strings.Replace(addr, "127.0.0.1", "wrong.test", 1) + "/?tls=true&" + query)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", query, err, want)
		}
	}
}

func TestURL_VerificationOptions_AreHonoured(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca")
	expect.OK(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	checkVerification(t, server.Listener.Addr().String(), ca, func(url string) error {
		_, o, err := parse(url)
		expect.OK(t, err)
		conn, err := (&tls.Dialer{Config: o.TLSConfig}).DialContext(expect.Context(t), "tcp", o.Hosts[0])
		if err == nil {
			conn.Close()
		}
		return err
	})
}

func TestOpen_VerificationOptions_AreHonoured_Extra(t *testing.T) {
	db := testserver.NeedMongoDB(t, testserver.MongoDBOptions{TLS: true, NoLogin: true})
	checkVerification(t, db.Addrs()[0], db.Certs().CA, func(url string) error {
		l, err := lock.Open(expect.Context(t), url)
		if err != nil {
			return err
		}
		return l.Close()
	})
}
