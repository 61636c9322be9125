package connhint

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/fault"
)

// The texts are from real clients. test/stores/urls provokes the mistakes that take no time.
func TestForURL_AddsOnlyARemedyThatFits(t *testing.T) {
	for _, c := range []struct{ scheme, text, want string }{
		{"redis", "i/o timeout", "read_timeout"},
		{"redis", "dial tcp 127.0.0.1:1: i/o timeout", "firewall"},
		{"redis", "dial tcp: lookup a.test: i/o timeout", ""},
		{"redis", "dial tcp 127.0.0.1:1: connect: connection refused", ""},
		{"rediss", "remote error: tls: certificate required", "cert=FILE"},
		{"rediss", "x509: certificate is valid for localhost, not x", "subjectAltName"},
		{"etcd", "error reading server preface: read tcp: use of closed network connection", "no answer in time"},
		{"etcd", "error reading server preface: http2: frame too large", "check the port"},
		{"etcds", "write: broken pipe", "cert=FILE"},
		{"postgres", "tls error: server refused TLS connection; ValidateConnect failed: timeout: context deadline exceeded", "connect_timeout"},
		{"postgres", `no pg_hba.conf entry for host "h", user "u", database "d", no encryption`, "sslmode=verify-full"},
		{"mystore", "i/o timeout", ""},
	} {
		cause := errors.New(c.text)
		err := ForURL(c.scheme, cause)
		added := strings.TrimPrefix(err.Error(), c.text)
		if !errors.Is(err, cause) || !strings.Contains(added, c.want) || (added == "") != (c.want == "") {
			t.Errorf("%s: got %v, want the remedy %q", c.scheme, err, c.want)
		}
	}
}

func TestForURL_Mismatch_IsARefusalUnlessAnotherAttemptFailed(t *testing.T) {
	for text, want := range map[string]error{
		"remote error: tls: certificate required":                                                    fault.ErrRefused,
		"TLS handshake: remote error: tls: bad certificate":                                          fault.ErrRefused,
		"remote error: tls: unknown certificate authority":                                           fault.ErrRefused,
		"failed GSS auth: kerberos error: no GSSAPI provider registered":                             fault.ErrRefused,
		"failed to connect:\n\ta: server refused TLS connection\n\tb: server refused TLS connection": fault.ErrRefused,
		"failed to connect:\n\ta: read only connection\n\ta: server refused TLS connection":          driver.ErrUnavailable,
		"remote error: tls: expired certificate":                                                     driver.ErrUnavailable,
		"remote error: tls: certificate required; dial tcp: connection refused":                      driver.ErrUnavailable,
		"tls error: server refused TLS connection; FATAL: starting up (SQLSTATE 57P03)":              driver.ErrUnavailable,
		"tls error: timeout: context deadline exceeded; channel binding required":                    driver.ErrUnavailable,
	} {
		cause := errors.New(text)
		outage := fmt.Errorf("%w: %w", driver.ErrUnavailable, cause)
		for _, err := range []error{ForURL("rediss", outage), ForURL("mystore", outage), ForClient(outage)} {
			hasOneClass := errors.Is(err, fault.ErrRefused) != errors.Is(err, driver.ErrUnavailable)
			if !errors.Is(err, want) || !hasOneClass || !errors.Is(err, cause) || !strings.HasPrefix(err.Error(), want.Error()+": "+text) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	}
}

func TestMayPass_OnlyWithoutAChangeOfSettings(t *testing.T) {
	for text, want := range map[string]bool{
		"tls: failed to verify certificate: x509: certificate is valid for a, not b": true,
		"x509: certificate signed by unknown authority":                              true,
		"remote error: tls: certificate required":                                    true,
		"remote error: tls: handshake failure":                                       true,
		"FATAL: connection requires a valid client certificate (SQLSTATE 28000)":     true,
		"remote error: tls: protocol version not supported":                          false,
		"tls: first record does not look like a TLS handshake":                       false,
		"server refused TLS connection":                                              false,
		"api error ExpiredToken: The provided token has expired":                     true,
		"failed to refresh cached credentials, no EC2 IMDS role found":               true,
		"api error InvalidAccessKeyId":                                               false,
		"password authentication failed":                                             false,
	} {
		refusal := fmt.Errorf("%w: %s", fault.ErrRefused, text)
		if MayPass(refusal) != want {
			t.Errorf("%s: MayPass is %v", text, !want)
		}
		class := map[bool]error{true: driver.ErrUnavailable, false: fault.ErrRefused}[want]
		if err := AsOutage(refusal); !errors.Is(fault.ClassOf(err), class) || err.Error() != class.Error()+": "+text {
			t.Errorf("got %v, want %v", err, class)
		}
	}
}
