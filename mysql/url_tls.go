package mysql

import (
	"cmp"
	"crypto/tls"
	"slices"
	"strings"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/textparse"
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
	// MariaDB's JDBC driver checks the host name. Without a CA, so must all: anybody can get a public certificate.
	needsName := strings.EqualFold(s.Name("ssl_verify_cert"), "trustServerCertificate") || !s.Has("ca") && !s.Has("cert")
	if least == sslVerifyCA && needsName {
		return most
	}
	return least
}

// impliesTLS reports whether a URL without a mode has a switch beside which MySQL's JDBC driver or the
// mysql command prefers TLS.
func impliesTLS(s urlparam.Settings, config *client.Config) bool {
	hasFiles := slices.ContainsFunc([]string{"ca", "cert", "key"}, s.Has) // some clients then require it
	hasSwitch := slices.ContainsFunc([]string{"ssl_verify_cert", "ssl_verify_identity", "requireSSL"}, s.Has)
	return hasSwitch && !hasFiles && config.TLSConfig == "" && config.Net != "unix"
}

func configureTLS(u *driver.URL, s urlparam.Settings, config *client.Config) {
	mode := applySSLSwitches(u, s, config, parseSSLMode(u, s, config))
	if mode == sslUnset && impliesTLS(s, config) {
		mode = sslPreferred
	}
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
		return
	}
	config.TLS = urltls.Files(u, ca, cert, key)
	limitTLSVersions(u, s, config.TLS)
	config.AllowFallbackToPlaintext = config.AllowFallbackToPlaintext || mode == sslPreferred
	if config.Net == "unix" {
		config.TLS.ServerName = "localhost"
	}
	if mode == sslVerifyIdentity {
		return
	}
	//nolint:gosec // the mode asks for it
	config.TLS.InsecureSkipVerify = true
	if config.TLS.RootCAs != nil { // a CA is never ignored
		urltls.VerifyChainOnly(config.TLS)
	} else if mode == sslVerifyCA { // the mysql command refuses that too
		u.Mistake("verifying only the CA, without naming one, would accept any public certificate: add ca=FILE, or use ssl-mode=VERIFY_IDENTITY")
	}
}

func limitTLSVersions(u *driver.URL, s urlparam.Settings, config *tls.Config) {
	versions := strings.Split(strings.ToLower(s.Value("tls-version")), ",")
	switch v12, v13 := slices.Contains(versions, "tlsv1.2"), slices.Contains(versions, "tlsv1.3"); {
	case !s.Has("tls-version"), v12 && v13:
	case v12:
		config.MaxVersion = tls.VersionTLS12 //nolint:gosec // the URL asks for it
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
	if allowed, ok := textparse.Bool(s.Value("allowPublicKeyRetrieval")); ok && !allowed {
		u.Mistake("allowPublicKeyRetrieval=false cannot be enforced without TLS: use mysqls://, or set ssl-mode=VERIFY_IDENTITY")
	}
}
