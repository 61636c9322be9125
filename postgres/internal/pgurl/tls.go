package pgurl

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/textparse"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// sslModes are libpq's, from the weakest to the strongest.
var sslModes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

// sslModeAliases are other clients' values.
var sslModeAliases = map[string]string{
	"true": "require", "required": "require", "no-verify": "require", "false": "disable", "disabled": "disable", "preferred": "prefer",
	"verifyca": "verify-ca", "verifyfull": "verify-full", "verify-identity": "verify-full",
	`{"rejectunauthorized":true}`: "verify-full", `{"rejectunauthorized":false}`: "require",
}

var tlsVersions = map[string]uint16{"TLSv1": tls.VersionTLS10, "TLSv1.1": tls.VersionTLS11, "TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13}

// readTLS maps other spellings onto sslmode. If there are several, the strongest applies.
func (s *Settings) readTLS(u *driver.URL) {
	choice := func(name string, allowed ...string) string {
		if !u.Has(name) {
			return ""
		}
		return u.Choice(name, "", allowed...)
	}
	strongest := -1
	raise := func(name, mode string) {
		mode = strings.ReplaceAll(strings.ToLower(mode), "_", "-")
		if on, ok := textparse.Bool(mode); ok {
			mode = strconv.FormatBool(on)
		}
		level := slices.Index(sslModes, cmp.Or(sslModeAliases[mode], mode))
		if level < 0 && mode != "" {
			u.Mistake("parameter %q must be one of: %s", name, strings.Join(sslModes, ", "))
		}
		strongest = max(strongest, level)
	}
	raise("sslmode", s.keywords["sslmode"])
	saysHowFar := strongest >= slices.Index(sslModes, "require") || u.Has("sslaccept")
	switch on, _ := textparse.Bool(optional(u, "ssl")); {
	case saysHowFar:
	case on: // as in JDBC and node-postgres
		raise("ssl", "verify-full")
	case u.Has("ssl") && optional(u, "ssl") == "": // JDBC takes that for true, and others for false
		u.Mistake(`parameter "ssl" is empty: write sslmode=verify-full, or sslmode=disable`)
	}
	raise("ssl", optional(u, "ssl"))
	if u.Has("requiressl") && u.Bool("requiressl", false) {
		raise("requiressl", "require")
	}
	if choice("sslaccept", "strict", "accept_invalid_certs") == "strict" { // Prisma
		raise("sslaccept", "verify-full")
	}
	if strongest >= 0 {
		s.set("sslmode", sslModes[strongest])
	}
	s.minTLS = tlsVersions[choice("ssl_min_protocol_version", slices.Sorted(maps.Keys(tlsVersions))...)]
	s.maxTLS = tlsVersions[choice("ssl_max_protocol_version", "TLSv1.2", "TLSv1.3")]
}

// tlsConfigs returns the TLS configurations of all TCP attempts, and whether one has none.
func tlsConfigs(config *pgconn.Config) (all []*tls.Config, plaintext bool) {
	for _, attempt := range append([]*pgconn.FallbackConfig{{Host: config.Host, TLSConfig: config.TLSConfig}}, config.Fallbacks...) {
		if attempt.TLSConfig != nil {
			all = append(all, attempt.TLSConfig)
		} else if network, _ := pgconn.NetworkAddress(attempt.Host, 0); network == "tcp" {
			plaintext = true
		}
	}
	return all, plaintext
}

// requiresUnverifiedTLS detects sslmode=require, also from the environment or a service file.
func requiresUnverifiedTLS(config *pgconn.Config) bool {
	all, plaintext := tlsConfigs(config)
	return !plaintext && len(all) > 0 && all[0].InsecureSkipVerify && all[0].VerifyPeerCertificate == nil
}

func (s *Settings) configureTLS(config *pgconn.Config, pairs []tls.Certificate) error {
	all, plaintext := tlsConfigs(config)
	if len(all) == 0 {
		return nil
	}
	roots := all[0].RootCAs
	if path := s.path("sslrootcert"); path != "" {
		pem, err := urltls.ReadFile(path)
		if err != nil {
			return fmt.Errorf("sslrootcert: %w", err)
		}
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(pem) {
			return errors.New("sslrootcert: file contains no PEM certificate")
		}
	}
	if verifiesOnlyCA := all[0].VerifyPeerCertificate != nil; verifiesOnlyCA && roots == nil { // libpq refuses that too
		return errors.New("sslmode=verify-ca without sslrootcert would accept any public certificate: add sslrootcert=FILE, or use sslmode=verify-full")
	}
	for _, c := range all {
		c.RootCAs = roots
		c.MinVersion = max(s.minTLS, tls.VersionTLS12)
		c.MaxVersion = s.maxTLS
		c.Certificates = append(c.Certificates, pairs...)
	}
	if plaintext && s.keywords["sslrootcert"] != "" {
		verifyOptionalTLS(config, all)
	}
	return nil
}

// verifyOptionalTLS checks the CA with sslmode=prefer and allow, where pgx ignores it. A server
// without TLS is still accepted, but a wrong certificate does not lead to a login without TLS.
func verifyOptionalTLS(config *pgconn.Config, all []*tls.Config) {
	var untrusted atomic.Pointer[error]
	for _, c := range all {
		urltls.VerifyChainOnly(c)
		verify := c.VerifyConnection
		c.VerifyConnection = func(state tls.ConnectionState) error {
			err := verify(state)
			if err != nil {
				untrusted.Store(&err)
			}
			return err
		}
	}
	config.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		_, secure := conn.(*tls.Conn)
		if err := untrusted.Load(); err != nil && !secure {
			return conn, *err // pgx closes it
		}
		return conn, nil
	}
}
