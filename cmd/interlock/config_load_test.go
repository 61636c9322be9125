//go:build unix

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/environ"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/locktest"
)

// Each case says on which stores config.Load and the command lock for the entry "a".
func TestConfig_LoadAndCommand_SameStoresOrAnError(t *testing.T) {
	const (
		from, to, other, secret = "memory://old", "memory://new", "memory://other", "redis://:hunter2@127.0.0.1:1"
		both, refused           = from + " " + to, "refused"

		alone  = `a: {<<: *e, url: "${LOCK_URL:-memory://old}"}`
		moving = `a: {<<: *e, url: "${LOCK_URL}", second_url: "${LOCK_SECOND_URL:-}"}`
		fixed  = `a: {<<: *e, url: "memory://old"}`
	)
	for _, c := range []struct {
		name, entries string
		first, second string          // the variables
		enclosing     *environ.Stores // of an interlock run that starts both programs
		load, command string
	}{
		{"no move", alone, from, "", nil, from, from},
		{"blank second", alone, from, ` "" `, nil, from, from},
		{"second repeats the first", alone, from, from, nil, from, from},
		{"second is ignored", alone, from, to, nil, refused, refused},
		{"second is ignored beside a default", alone, "", secret, nil, refused, refused},
		{"second_url has another variable", strings.Replace(moving, "LOCK_SECOND", "NO_SUCH", 1), from, to, nil, refused, refused},
		{"move", moving, from, to, nil, both, both},
		{"only this entry moves", moving + ", b" + alone[1:], from, to, nil, both, both},
		{"only another entry moves", alone + ", b" + moving[1:], from, to, nil, from, refused},
		{"another entry has another move", alone + `, b: {<<: *e, url: "memory://x", second_url: "memory://y"}`, from, to, nil, refused, refused},
		{"file without LOCK_URL", fixed, other, "", nil, from, from},
		{"file without LOCK_URL beside a move", fixed, other, to, nil, from, refused},
		{"URL from a file", `a: {<<: *e, url: "${file:url}"}`, "", "", nil, from, from},
		{"another entry's file is missing", fixed + `, b: {<<: *e, url: "${file:none}"}`, "", "", nil, refused, from},

		{"run hides the first", alone, secret, "", &environ.Stores{URL: secret}, refused, secret},
		{"run exports the first", alone, secret, "", &environ.Stores{URL: secret, Export: true}, secret, secret},
		{"run hides the second", moving, from, secret, &environ.Stores{URL: from, Second: secret}, refused, from + " " + secret},
		{"run's entry has another move", alone, "", "", &environ.Stores{URL: other, Second: to, FromEntry: true}, from, from},
		{"run's entry moves in this file", alone + ", b" + moving[1:], from, "", &environ.Stores{URL: from, Second: to, FromEntry: true}, from, from},
		{"run exports its entry's move", alone, "", "", &environ.Stores{URL: from, Second: to, FromEntry: true, Export: true}, refused, refused},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "locks.yaml")
			expect.OK(t, os.WriteFile(path, []byte("x-stores: {common: &e {purpose: efficiency}}\nlockers: {"+c.entries+"}"), 0o600))
			expect.OK(t, os.WriteFile(filepath.Join(dir, "url"), []byte(from+"\n"), 0o600))
			t.Setenv("LOCK_URL", c.first)
			t.Setenv("LOCK_SECOND_URL", c.second)
			if c.enclosing != nil {
				setCommandEnv(t, *c.enclosing)
			}
			check := func(reader, want, first, second string, err error) {
				got := strings.TrimSpace(first + " " + second)
				if err != nil && !strings.Contains(err.Error(), "hunter2") {
					got = refused
				}
				if got != want {
					t.Errorf("%s: got %s (%v), want %s", reader, got, err, want)
				}
			}
			loaded, err := config.Load(path)
			if err != nil && !errors.Is(err, lock.ErrInvalid) {
				t.Errorf("Load: got %v, want ErrInvalid", err)
			}
			check("Load", c.load, string(loaded.Lockers["a"].URL), string(loaded.Lockers["a"].SecondURL), err)

			cmd := newRun(new(int))
			expect.OK(t, cmd.ParseFlags([]string{"--config", path, "--locker", "a"}))
			s, err := configuredStores(cmd)
			check("the command", c.command, s.url, s.second, err)
		})
	}
}

// setCommandEnv gives the test the environment of a run's COMMAND.
func setCommandEnv(t *testing.T, s environ.Stores) {
	t.Helper()
	h, err := locktest.New(t).Acquire(expect.Context(t), "n")
	expect.OK(t, err)
	env, cleanup := environ.ForCommand(h, s)
	t.Cleanup(cleanup)
	expect.OK(t, h.Release(expect.Context(t)))
	t.Setenv("LOCK_URL", "")
	for _, v := range env {
		if name, value, _ := strings.Cut(v, "="); strings.Contains(name, "LOCK_") {
			t.Setenv(name, value)
		}
	}
}

func TestArguments_TypoInURL_IsRefusedUnlessEncoded(t *testing.T) {
	const typed, advised = ` "file://$DIR/"'${STAGE}' `, ` "file://$DIR/%24%7BSTAGE%7D" `
	says := []string{"unreplaced variable ${STAGE}", "%24%7BSTAGE%7D", "is a move"}
	checkScript(t, "interlock run --url"+typed+"n -- true", 64, says...)
	checkScript(t, "LOCK_URL="+typed[1:]+"interlock status n", 64, says...)
	checkScript(t, "interlock run --url memory://a --second-url"+typed+"n -- true", 64, says...)
	checkScript(t, "interlock doctor"+typed, 64, says...)
	checkScript(t, "interlock run --url"+advised+"n -- true && interlock doctor"+advised, 0)
	checkScript(t, "interlock doctor 'memory://a?owner=me?ttl=5s'", 64, "%3Fttl=")
	checkScript(t, "interlock doctor 'redis://:${PASSWORD}@127.0.0.1:1'", 64, "unreplaced variable")
}
