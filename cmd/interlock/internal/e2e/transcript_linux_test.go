package e2e

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

var update = flag.Bool("update", false, "write what the tests generate into the pages")

// record returns what the terminal shows up to the text, and with it.
func (s *shell) record(until string) string {
	s.t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(time.Millisecond) {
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
			s.t.Fatalf("waited %v for the terminal to show %q; it shows %q", waitTimeout, until, seen)
		}
	}
}

// TestSession is the session in docs/production.md: a job hangs, status shows it, break
// frees its lock, and the holder is told.
func TestSession(t *testing.T) {
	t.Setenv("LOCK_URL", testserver.NeedRedis(t, testserver.RedisOptions{}).URL()+"?prefix="+filepath.Base(t.TempDir())+t.Name()+":")
	t.Setenv("PATH", filepath.Dir(program)+":"+os.Getenv("PATH"))
	web1, web2, you := newShell(t), newShell(t), newShell(t)
	for _, s := range []*shell{web1, web2, you} {
		s.expect(prompt)
	}
	web1.typed("interlock run --owner web-1 --ttl 6s nightly -- sh -c 'echo the job begins; sleep 1000'\n")
	web1.expect("the job begins")
	web2.typed("interlock run --owner web-2 --ttl 3s --wait 1h nightly -- sh -c 'echo the job of web-2 runs; sleep 5'\n")
	second := web2.record(" ago\r\n")

	page := "On `web-1` the nightly job hangs, and `web-2` waits:\n\n```text\nweb-2$ interlock run --wait 1h nightly -- ./report.sh\n" + strings.TrimLeft(second, "\n") + "```\n\nYou, from anywhere:\n\n```text\n"
	enter := func(command string) {
		you.typed(command + "\n")
		page += "$ " + command + "\n"
	}
	enter("interlock status nightly")
	page += strings.TrimSuffix(you.record(prompt), prompt)
	enter("interlock break nightly")
	page += you.record("[y/N] ")
	you.typed("y\n")
	page += "y\n" + strings.TrimSuffix(you.record(prompt), prompt) + "```\n\nAnd on `web-1`:\n\n```text\n"
	page += "interlock: " + strings.TrimSuffix(web1.recordAfter("interlock: ", prompt), prompt) + "```\n"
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
