package e2e

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var update = flag.Bool("update", false, "write what the tests generate into the pages")

// record returns what the terminal shows up to the text, and with it.
func (s *shell) record(until string) string {
	s.t.Helper()
	const timeout = lock.DefaultTTL + waitTimeout // break waits for an expiry
	for deadline := time.Now().Add(timeout); ; time.Sleep(time.Millisecond) {
		s.mu.Lock()
		before, after, ok := strings.Cut(s.seen, until)
		if ok {
			s.seen = after
		}
		seen := s.seen
		s.mu.Unlock()
		if ok {
			return strings.ReplaceAll(before+until, "\r\n", "\n")
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("waited %v for the terminal to show %q; it shows %q", timeout, until, seen)
		}
	}
}

// TestSession_Long is the session in docs/production.md, with the default TTL: a Go program hangs and
// ignores its ctx, list shows it, and break frees its lock.
func TestSession_Long(t *testing.T) {
	t.Setenv("LOCK_URL", testserver.NeedRedis(t, testserver.RedisOptions{}).URL()+"?prefix="+filepath.Base(t.TempDir())+t.Name()+":")
	t.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
	web2, web3, you := newShell(t), newShell(t), newShell(t)
	for _, s := range []*shell{web2, web3, you} {
		s.expect(prompt)
	}
	if _, err := rival(t, os.Getenv("LOCK_URL")).Acquire(expect.Context(t), "nightly", lock.Owner("web-1")); err != nil {
		t.Fatal(err)
	}
	time.Sleep(12 * time.Second) // the page shows these times
	web2.typed("interlock run --owner web-2 --wait 1h nightly -- sh -c 'echo the job of web-2 runs; sleep 5'\n")
	second := "interlock: " + web2.recordAfter("interlock: ", "\r\n")
	web3.typed("interlock run --owner web-3 backup -- sh -c 'echo the backup begins; sleep 1000'\n")
	web3.expect("the backup begins")
	time.Sleep(2 * time.Second)

	page := "On `web-1` a Go program hangs in the nightly job and ignores its `ctx`, and `web-2` waits:\n\n```text\nweb-2$ interlock run --wait 1h nightly -- ./report.sh\n" + second + "```\n\nYou, from anywhere:\n\n```text\n"
	enter := func(command string) {
		you.typed(command + "\n")
		page += "$ " + command + "\n"
	}
	enter("interlock list")
	page += strings.TrimSuffix(you.record(prompt), prompt)
	enter("interlock break nightly")
	page += you.record("[y/N] ")
	you.typed("y\n")
	page += "y\n" + strings.TrimSuffix(you.record(prompt), prompt) + "```\n"
	web2.expect("the job of web-2 runs")

	path := "../../../../docs/production.md"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	section := regexp.MustCompile(`(?s)(<!-- session: [^\n]*-->\n)(.*?)(<!-- /session -->)`)
	m := section.FindSubmatch(text)
	if m == nil {
		t.Fatalf("%s has no section for the session", path)
	}
	if times := regexp.MustCompile(`\d+(\.\d+)?(ms|s)\b *`); times.ReplaceAllString(string(m[2]), "T ") != times.ReplaceAllString(page, "T ") {
		if !*update {
			t.Errorf("the session in %s is out of date (go test ./cmd/interlock/internal/e2e -run Session -update writes it); it is now:\n%s", path, page)
			return
		}
		text = []byte(strings.Replace(string(text), string(m[0]), string(m[1])+page+string(m[3]), 1))
		if err := os.WriteFile(path, text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func (s *shell) recordAfter(from, until string) string {
	s.t.Helper()
	s.expect(from)
	return s.record(until)
}
