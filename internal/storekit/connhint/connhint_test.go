package connhint

import (
	"errors"
	"strings"
	"testing"
)

// The texts are from real clients. test/urls provokes the mistakes that take no time.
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
