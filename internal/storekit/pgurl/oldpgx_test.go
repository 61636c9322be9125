package pgurl

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

// The workspace tests that a new pgx gets these settings, and scripts/oldest that an old one does not.
func TestConfig_RequiredAuthentication(t *testing.T) {
	_, err := pgconn.ParseConfig("host=h sslcertmode=unknown")
	isNew := err != nil // 5.12 is the first to check the value
	check := func(query string) {
		t.Helper()
		c, err := configOf("postgres://h/d?sslmode=require" + query)
		switch {
		case isNew && err != nil, !isNew && (err == nil || !strings.Contains(err.Error(), "needs pgx 5.12")):
			t.Errorf("%q with pgx 5.12 or newer (%v): %v", query, isNew, err)
		case isNew && c.RuntimeParams["channel_binding"]+c.RuntimeParams["require_auth"]+c.RuntimeParams["sslcertmode"] != "":
			t.Errorf("%q: the server gets %v", query, c.RuntimeParams)
		}
	}
	check("&channel_binding=require")
	check("&require_auth=scram-sha-256")
	check("&sslcertmode=disable")
	t.Setenv("PGCHANNELBINDING", "require")
	check("")
}
