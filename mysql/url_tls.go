package mysql

import (
	"cmp"
	"crypto/tls"
	"slices"
	"strings"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/boolean"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// sslMode is a value of the mysql command's ssl-mode, in order of strength.
type sslMode int

const (
	sslUnset sslMode = iota // or a configuration of RegisterTLSConfig
	sslDisabled
	sslPreferred
	sslRequired
	sslVerifyCA
	sslVerifyIdentity
)

var (
	sslModes = map[string]sslMode{
		"DISABLED": sslDisabled, "PREFERRED": sslPreferred, "REQUIRED": sslRequired, "VERIFY_CA": sslVerifyCA, "VERIFY_IDENTITY": sslVerifyIdentity,
	}
	// driverModes has the values of the driver's parameter tls.
	driverModes = map[string]sslMode{"false": sslDisabled, "preferred": sslPreferred, "skip-verify": sslRequired, "true": sslVerifyIdentity}
)

// parseSSLMode combines the scheme, ssl-mode and the driver's parameters, which must agree.
func parseSSLMode(u *driver.URL, s urlparam.Settings, config *client.Config) sslMode {
	name := s.Name("ssl-mode")
	u.Str(name, "") // so that u.Check suggests it
	mode, known := sslModes[s.Value("ssl-mode")]
	if strings.HasPrefix(u.Scheme, "mysqls") {
		if known && mode != sslVerifyIdentity {
			u.Mistake("mysqls:// always verifies the server: use mysql:// with parameter %q", name)
		}
		name, mode = "mysqls://", sslVerifyIdentity
	}
	switch {
	case mode == sslUnset:
		return driverModes[config.TLSConfig]
	case config.TLSConfig != "" && driverModes[config.TLSConfig] != mode:
		u.Mistake(`parameter "tls" conflicts with %s: give only one`, name)
	case config.AllowFallbackToPlaintext && mode >= sslRequired:
		u.Mistake(`parameter "allowFallbackToPlaintext" conflicts with %s: give only one`, name)
	}
	return mode
}

// sslSwitches has the modes that fit each of the switches which other clients have instead.
var sslSwitches = []struct {
	setting, value string
	least, most    sslMode
}{
	{"ssl", "false", sslDisabled, sslDisabled},
	{"ssl", "true", sslRequired, sslVerifyIdentity},
	{"ssl", "unverified", sslRequired, sslRequired},
	{"ssl", "verified", sslVerifyIdentity, sslVerifyIdentity},
	{"requireSSL", "true", sslRequired, sslVerifyIdentity},
	{"ssl_verify_cert", "false", sslUnset, sslRequired},
	{"ssl_verify_cert", "true", sslVerifyCA, sslVerifyIdentity},
	{"ssl_verify_identity", "false", sslUnset, sslVerifyCA},
	{"ssl_verify_identity", "true", sslVerifyIdentity, sslVerifyIdentity},
}

// applySSLSwitches returns the mode that fits all switches, and mode itself if that is set.
func applySSLSwitches(u *driver.URL, s urlparam.Settings, config *client.Config, mode sslMode) sslMode {
	least, most := sslUnset, sslVerifyIdentity
	if mode != sslUnset || config.TLSConfig != "" {
		least, most = mode, mode
	}
	var name string
	for _, c := range sslSwitches {
		if s.Value(c.setting) != c.value {
			continue
		}
		name, least, most = s.Name(c.setting), max(least, c.least), min(most, c.most)
		if least > most || c.least >= sslRequired && config.AllowFallbackToPlaintext {
			u.Mistake("parameter %q conflicts with another setting for TLS: remove both, and %s", name, writeSSLMode)
		}
	}
	if least == sslRequired && most > least { // clients disagree on the default
		u.Mistake("parameter %q does not say whether to verify the server: add ssl-mode=VERIFY_IDENTITY (VERIFY_CA accepts any name, and REQUIRED any certificate)", name)
	}
	return least
}

// configureTLS returns the mode that it has set.
func configureTLS(u *driver.URL, s urlparam.Settings, config *client.Config) sslMode {
	mode := applySSLSwitches(u, s, config, parseSSLMode(u, s, config))
	ca, cert, key := s.Name("ca"), s.Name("cert"), s.Name("key")
	if cert == "sslcert" && !s.Has("key") && !s.Has("ca") { // Prisma's name for the CA
		ca, cert = cert, "cert"
	}
	if mode < sslPreferred {
		if cmp.Or(u.Str(ca, ""), u.Str(cert, ""), u.Str(key, "")) != "" {
			u.Mistake("%s, %s and %s require TLS: use mysqls://, or set ssl-mode", ca, cert, key)
		}
		if s.Has("tls-version") && mode != sslDisabled {
			u.Mistake("parameter %q requires TLS: use mysqls://, or set ssl-mode", s.Name("tls-version"))
		}
		return mode
	}
	config.TLS = urltls.Files(u, ca, cert, key)
	limitTLSVersions(u, s, config.TLS)
	config.AllowFallbackToPlaintext = config.AllowFallbackToPlaintext || mode == sslPreferred
	if config.Net == "unix" {
		config.TLS.ServerName = "localhost"
	}
	if mode == sslVerifyIdentity {
		return mode
	}
	config.TLS.InsecureSkipVerify = true
	if mode == sslVerifyCA || config.TLS.RootCAs != nil { // a CA is never ignored
		urltls.VerifyChainOnly(config.TLS)
	}
	return mode
}

// tlsFindings returns where config protects less than its URL would in other clients.
func tlsFindings(s urlparam.Settings, config *client.Config, mode sslMode) []checkup.Finding {
	name := s.Name("ssl_verify_cert")
	switch {
	case mode == sslUnset && config.TLSConfig == "" && config.Net != "unix" && s.Has("ssl_verify_cert"):
		return checkup.WeakTLS(name+" alone leaves TLS off, while other clients prefer it", writeSSLMode)
	case mode != sslVerifyCA:
	case config.TLS.RootCAs == nil:
		return checkup.WeakTLS("verifying only the CA, without naming one, accepts any public certificate", "add ca=FILE, or use ssl-mode=VERIFY_IDENTITY")
	case strings.EqualFold(name, "trustServerCertificate") && !s.Has("ssl-mode") && !s.Has("ssl_verify_identity"):
		return checkup.WeakTLS(name+"=false does not verify the server's host name, unlike in MariaDB's JDBC driver",
			"add ssl-mode=VERIFY_IDENTITY")
	}
	return nil
}

func limitTLSVersions(u *driver.URL, s urlparam.Settings, config *tls.Config) {
	versions := strings.Split(strings.ToLower(s.Value("tls-version")), ",")
	switch v12, v13 := slices.Contains(versions, "tlsv1.2"), slices.Contains(versions, "tlsv1.3"); {
	case !s.Has("tls-version"), v12 && v13:
	case v12:
		config.MaxVersion = tls.VersionTLS12
	case v13:
		config.MinVersion = tls.VersionTLS13
	default:
		u.Mistake("parameter %q must include TLSv1.2 or TLSv1.3", s.Name("tls-version"))
	}
}

// checkKeyRetrieval refuses allowPublicKeyRetrieval=false where the driver would encrypt the
// password with any key that the server sends.
func checkKeyRetrieval(u *driver.URL, s urlparam.Settings, config *client.Config) {
	encrypted := (config.TLS != nil || config.TLSConfig != "" && config.TLSConfig != "false") && !config.AllowFallbackToPlaintext
	if encrypted || config.Net == "unix" || config.ServerPubKey != "" || config.Passwd == "" {
		return
	}
	if allowed, ok := boolean.Parse(s.Value("allowPublicKeyRetrieval")); ok && !allowed {
		u.Mistake("allowPublicKeyRetrieval=false cannot be enforced without TLS: use mysqls://, or set ssl-mode=VERIFY_IDENTITY")
	}
}
