//go:build unix

package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// On macOS the server exits if its environment has no locale.
func TestPostgres_NoLocale_GetsOne(t *testing.T) {
	if _, err := unprivileged("postgres"); err != nil {
		skipOrFail(t, "postgres"+programSuffix, "install postgresql", err)
	}
	bin, err := os.MkdirTemp("", "interlock-mock-") // t.TempDir shuts the server's user out
	expect.OK(t, err)
	defer os.RemoveAll(bin)
	expect.OK(t, os.Chmod(bin, 0o755))
	for name, script := range map[string]string{"initdb": `mkdir "$2"`, "postgres": `echo "locale $LC_ALL."`} {
		expect.OK(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script), 0o755))
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	t.Setenv("LC_ALL", "")
	_, err = startPostgresProcess(t.Context(), PostgresOptions{})
	if !strings.Contains(fmt.Sprint(err), "locale C.") {
		t.Errorf("got %v, want the log of a server with the locale C", err)
	}
}
