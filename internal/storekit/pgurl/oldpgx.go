package pgurl

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
)

// enforcesAuth reports whether the program has pgx 5.12 or newer, which added this field.
// Versions 5.9 to 5.11 accept channel_binding and require_auth, but a server can bypass both
// (GHSA-95fj-3fxw-g62g).
var _, enforcesAuth = reflect.TypeFor[pgconn.Config]().FieldByName("SSLCertMode")

// newerParameters are those that the pgx in go.mod does not know. It would send them to the server.
var newerParameters = []struct {
	name, env string
	optional  []string // the values that ask for nothing that every pgx would not do; nil for all
	auth      bool     // the other values need enforcesAuth
}{
	{"channel_binding", "PGCHANNELBINDING", []string{"disable", "prefer"}, true},
	{"require_auth", "PGREQUIREAUTH", []string{}, true},
	{"sslcertmode", "PGSSLCERTMODE", []string{"allow"}, true},
	{name: "sslnegotiation", optional: []string{"postgres"}},
	{name: "min_protocol_version", optional: []string{"3.0"}},
	{name: "max_protocol_version"},
	{name: "pool_min_idle_conns"},
	{name: "pool_ping_timeout"},
}

// adaptToOldPgx removes the parameters that the program's pgx has not understood. It returns an
// error for one that asks for something that this pgx cannot do.
func (s *Settings) adaptToOldPgx(config *pgconn.Config) error {
	for _, p := range newerParameters {
		value := config.RuntimeParams[p.name]
		delete(config.RuntimeParams, p.name)
		if p.auth && !enforcesAuth {
			value = cmp.Or(value, s.keywords[p.name], os.Getenv(p.env))
		}
		if value != "" && p.optional != nil && !slices.Contains(p.optional, value) {
			return fmt.Errorf("this value of %s needs pgx 5.12 or newer: run go get github.com/jackc/pgx/v5@latest", p.name)
		}
	}
	return nil
}
