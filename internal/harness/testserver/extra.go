package testserver

import (
	"errors"
	"os"
	"testing"
)

// extraProgram returns the server program that a variable names. It never searches PATH, so
// that a machine with a real cluster or database runs these tests only on request.
func extraProgram(variable string) (string, error) {
	if path := os.Getenv(variable); path != "" {
		return path, nil
	}
	return "", unavailable("%s is not set", variable)
}

// skipOrFailExtra is skipOrFail for such a server, which INTERLOCK_REQUIRE=all does not demand.
func skipOrFailExtra(t testing.TB, server string, err error) {
	t.Helper()
	if !errors.Is(err, ErrNone) {
		t.Fatalf("%s needs %s, which is here and does not work: %v", t.Name(), server, err)
	}
	skipLoudly(t, server, "run make extra", err)
}
