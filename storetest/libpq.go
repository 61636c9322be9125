package storetest

import (
	"os"
	"path/filepath"
	"strings"
)

// libpqSettings are those that can keep pgx from a server of this package, or change its sessions,
// with their variables and defaults. The URL has host, port, user, database and sslmode itself.
var libpqSettings = []struct{ variable, line string }{
	{"PGSERVICE", "[storetest]"},
	{"PGCHANNELBINDING", "channel_binding=prefer"},
	{"PGMINPROTOCOLVERSION", "min_protocol_version=3.0"},
	{"PGOPTIONS", "options="},
	{"PGREQUIREAUTH", "require_auth="},
	{"PGSSLCERT", "sslcert="},
	{"PGSSLCERTMODE", "sslcertmode=allow"},
	{"PGSSLKEY", "sslkey="},
	{"PGSSLNEGOTIATION", "sslnegotiation=postgres"},
	{"PGSSLROOTCERT", "sslrootcert="},
	{"PGTARGETSESSIONATTRS", "target_session_attrs=any"},
}

// overrideLibpq returns the parameters that undo those of libpq's variables which are set: they are
// meant for another server. Only a service file can make a setting empty, so it writes one.
func overrideLibpq(tempDir func() string) (parameters string, err error) {
	var service strings.Builder
	anySet := false
	for _, setting := range libpqSettings {
		service.WriteString(setting.line + "\n")
		anySet = anySet || os.Getenv(setting.variable) != ""
	}
	if !anySet {
		return "", nil
	}
	file := filepath.Join(tempDir(), "pg_service.conf")
	return "&service=storetest&servicefile=" + escape(file), os.WriteFile(file, []byte(service.String()), 0o600)
}
