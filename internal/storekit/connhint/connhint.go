// Package connhint adds a remedy to the error of a store's first connection, and tells which
// of these errors can pass by themselves. It reads the error's text, because gRPC keeps nothing else.
//
// No remedy turns off the verification of certificates, which would then stay off in production.
package connhint

import (
	"errors"
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// settings names what a user can change.
type settings struct {
	withTLS  string // empty if TLS is known to be on
	plain    string
	ca, cert string
	timeout  string // empty if there is no such setting
}

// ForURL is for a store that was opened by a URL. It has no remedies for unknown schemes.
func ForURL(scheme string, err error) error {
	plain, secure := strings.CutSuffix(scheme, "s")
	if scheme == "redis" {
		plain, secure = scheme, false
	}
	s := settings{plain: plain + "://", ca: "the URL parameter ca=FILE", cert: "the URL parameters cert=FILE and key=FILE"}
	if !secure {
		s.withTLS = plain + "s://"
	}
	switch scheme {
	case "redis", "rediss", "valkey", "valkeys", "redlock", "redlocks":
		s.timeout = "the URL parameter read_timeout"
	case "etcd", "etcds", "zookeeper", "zookeepers":
	case "zk":
		s.withTLS = "zookeepers://"
	case "postgres", "postgresql", "postgres+table", "postgresql+table":
		s = settings{
			withTLS: "the URL parameter sslmode=verify-full", plain: "sslmode=disable",
			ca: "the URL parameter sslrootcert=FILE", cert: "the URL parameters sslcert=FILE and sslkey=FILE",
			timeout: "the URL parameter connect_timeout, in seconds",
		}
	default:
		return asRefusal(err)
	}
	return s.explain(err)
}

// ForClient is for a store on the user's own client or tls.Config.
func ForClient(err error) error {
	return settings{
		withTLS: "a tls.Config", plain: "a client without a tls.Config",
		ca: "RootCAs in the tls.Config", cert: "Certificates in the tls.Config",
		timeout: "any timeout that you set, with a unit as in 5*time.Second",
	}.explain(err)
}

func (s settings) explain(err error) error {
	if errors.Is(err, driver.ErrInvalid) || errors.Is(err, driver.ErrUnsupported) {
		return err
	}
	err = asRefusal(err)
	if remedy := s.remedy(err.Error()); remedy != "" {
		return fmt.Errorf("%w (%s)", err, remedy)
	}
	return err
}

func (s settings) remedy(text string) string {
	says := func(phrases ...string) bool { return containsAny(text, phrases) }
	hungUp := says(" EOF", "connection reset", "broken pipe", "forcibly closed", "connection was aborted")
	timedOut := says("i/o timeout", "timeout: context deadline", "use of closed network connection")
	switch {
	case says("signed by unknown authority", "certificate is not trusted"):
		return "trust the server's CA, or its self-signed certificate, with " + s.ca
	case says("certificate is valid for", "IP SANs", "not valid for any names", "legacy Common Name"):
		return "connect by a name in the certificate's subjectAltName, or issue a certificate with this name there"
	case says("x509: certificate has expired"):
		return "renew the server's certificate, or correct this host's clock"
	case says("tls: certificate required", "tls: bad certificate", "tls: unknown certificate", "tls: expired certificate", "valid client certificate"):
		return "give a client certificate that the server trusts, with " + s.cert
	case says(handshakeFailure, protocolVersion) && !says("; "): // sslmode=prefer goes on without TLS
		return "check the server's TLS versions and ciphers; if it requires a client certificate, give one with " + s.cert
	case says(noKerberos):
		return "the server asks for a Kerberos login: allow a password or a certificate in pg_hba.conf"
	case says(notStandby, notReadOnly):
		return "locks need the primary: remove target_session_attrs"
	case says("expects TLS", "lookup ", "wrong user or password"): // these name their cause
		return ""
	case says(", no encryption", ", SSL off", "SSL required"), says("pg_hba.conf") && !says("SSL"): // Postgres may translate the first two
		return "if the server requires TLS, use " + s.withTLS
	case strings.HasSuffix(text, noTLS): // elsewhere, sslmode=prefer has gone on without TLS
		return "turn on TLS at the server; " + s.plain + " connects without encryption"
	case says("TLS handshake", "authentication handshake failed"):
		return "check that the server is up and uses TLS on this port; " + s.plain + " connects without encryption"
	case says("frame too large", "can't parse"):
		return "check the port: another kind of server answered"
	case hungUp && s.withTLS != "":
		return "check the port; if the server requires TLS, use " + s.withTLS
	case hungUp:
		return "if the server requires a client certificate, give one with " + s.cert
	case timedOut && says("dial tcp"):
		return "check the address, the firewall and any dial timeout that you set"
	case timedOut && s.timeout != "":
		return "no answer in time: check the port and the server's load, or raise " + s.timeout
	case timedOut:
		return "no answer in time: check the port and the server's load"
	}
	return ""
}
