package docs

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
)

// TestBackendPages wants the same headings, and the same table of guarantees, of
// each page.
func TestBackendPages(t *testing.T) {
	rows := []string{"TTL", "A dead holder blocks others for", "Rights needed"}
	for _, backend := range []string{"memory", "file", "redis", "redlock", "etcd", "zookeeper", "postgres", "mysql", "sqltable", "kubernetes", "s3", "mongodb"} {
		t.Run(backend, func(t *testing.T) {
			want := []string{"Connect", "Set up", "Limits", "What breaks it", "Maintenance", "Troubleshooting"}
			if backend == "memory" { // it has nothing to configure or maintain
				want = []string{"Connect", "What breaks it"}
			}
			parts := strings.Split(withoutCode(read(t, "backends/"+backend+".md")), "\n## ")
			introduction, sections := parts[0], parts[1:]
			var have []string
			for _, section := range sections {
				heading, _, _ := strings.Cut(section, "\n")
				have = append(have, heading)
			}
			if !slices.Equal(have, want) {
				t.Fatalf("the page has the headings %q, want %q", have, want)
			}
			if backend != "memory" && !strings.Contains(sections[0], "\n### Options\n") {
				t.Error(`"Connect" has no subheading "Options"`)
			}
			_, table, _ := strings.Cut(introduction, "|---|---|\n")
			table, _, _ = strings.Cut(table, "\n\n")
			have = nil
			for _, m := range regexp.MustCompile(`(?m)^\| ([^|]+) \|`).FindAllStringSubmatch(table, -1) {
				have = append(have, m[1])
			}
			if !slices.Equal(have, rows) {
				t.Errorf("the table of guarantees has the rows %q, want %q", have, rows)
			}
		})
	}
}

// TestParameters compares the parameters on a backend's page, and the Locker's in
// start.md, with those that a URL of the backend may have.
func TestParameters(t *testing.T) {
	first := regexp.MustCompile("(?m)^\\| (`[^|]*`) \\|")
	listed := func(page, after, until string) (names []string) {
		_, text, found := strings.Cut(read(t, page), after)
		if !found {
			return nil
		}
		text, _, _ = strings.Cut(text, until)
		for _, m := range first.FindAllStringSubmatch(text, -1) {
			for name := range strings.SplitSeq(strings.ReplaceAll(m[1], "`", ""), ", ") {
				name, _, _ = strings.Cut(name, "=")
				names = append(names, name)
			}
		}
		return names
	}
	lockers := listed("start.md", "| parameter |", "\n\n")
	for backend, url := range map[string]string{
		"memory": "memory://x", "file": "file:///x", "redis": "redis://127.0.0.1:1", "etcd": "etcd://127.0.0.1:1",
		"zookeeper": "zookeeper://127.0.0.1:1", "postgres": "postgres://127.0.0.1:1/x",
		"redlock": "redlock://127.0.0.1:1",
	} {
		_, err := lock.Open(t.Context(), url+"?no.such=1") // found before anything is dialled
		if !errors.Is(err, lock.ErrInvalid) {
			t.Fatalf("an unknown parameter: %v", err)
		}
		_, known, _ := strings.Cut(err.Error(), "(have ")
		want := strings.Split(strings.TrimSuffix(known, ")"), ", ")
		have := append(listed("backends/"+backend+".md", "| parameter |", "\n\n"), lockers...)
		slices.Sort(have)
		have = slices.Compact(have) // a page may explain a common parameter
		slices.Sort(want)
		if !slices.Equal(have, want) {
			t.Errorf("backends/%s.md and start.md name the parameters\n%q, a URL may have\n%q", backend, have, want)
		}
	}
}
