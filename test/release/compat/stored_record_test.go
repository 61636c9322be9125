//go:build compat

package compat

import (
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/test/internal/catalog"
)

var record = flag.String("record", "", "write the fixtures of this format's commit anew, or of all, and run no test")

// A recording is a fixture in the making.
type recording struct {
	fixture

	writer string // the program
	server *catalog.Deployment
}

// TestRecord runs only with -record: see scripts/compat.
func TestRecord(t *testing.T) {
	if *record == "" {
		t.Skip("scripts/compat -record runs it")
	}
	var files []string
	found := false
	for _, f := range formats {
		files = append(files, strings.Fields(f.writer)...)
		if *record != "all" && *record != f.name() {
			continue
		}
		found = true
		t.Run(f.name(), func(t *testing.T) {
			writer := buildWriter(t, extract(t, f.commit), files)
			for _, x := range f.fixtures {
				t.Run(x.name, func(t *testing.T) { write(t, f.path(x), header(f)+recordFixture(t, writer, x).String()) })
			}
		})
	}
	if !found {
		t.Errorf("no format has the commit %s", *record)
	}
}

func buildWriter(t *testing.T, v version, files []string) string {
	dir := newConsumer(t, v)
	for _, file := range files {
		write(t, filepath.Join(dir, file), read(t, filepath.Join("testdata/writer", file)))
	}
	run(t, dir, "go", "build", "-mod=mod", "-ldflags=-s", "-o", "writer")
	return filepath.Join(dir, "writer")
}

func recordFixture(t *testing.T, writer string, x fixture) snapshot {
	r := &recording{x, writer, x.deploy(t)}
	s := snapshot{results: map[string]string{}}
	for _, k := range x.kinds {
		s.results[k.name] = k.write(t, r)
	}
	s.recorded = time.Now().Unix()
	s.data = storageOf(t, r.server).dump(t)

	host, err := os.Hostname()
	must(t, err)
	for _, private := range []string{host, os.TempDir(), "127.0.0.1", catalog.Password} {
		if strings.Contains(s.String(), private) {
			t.Fatalf("the fixture contains %q:\n%s", private, s)
		}
	}
	return s
}

// run returns the output of the commit's writer.
func (r *recording) run(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, ".", append([]string{r.writer}, args...)...)
}

// farToken is a time in the year 2223, in microseconds. It is below 2^53, which Redis' Lua needs.
const farToken = 8_000_000_000_000_000

// fileSlot matches a record in a file, and captures the part that its checksum covers.
var fileSlot = regexp.MustCompile(`(interlock 1 token=.*?) crc32c=[0-9a-f]{8}`)

// advance continues on new servers, with a copy of the data in which farToken replaces token. The
// commit's later tokens are then ahead of the clock, as after the clock was set back.
func (r *recording) advance(t *testing.T, token string) {
	data := storageOf(t, r.server).dump(t)
	for i, line := range data {
		line = strings.ReplaceAll(line, token, fmt.Sprint(farToken))
		data[i] = fileSlot.ReplaceAllStringFunc(line, func(slot string) string {
			body := fileSlot.FindStringSubmatch(slot)[1]
			return fmt.Sprintf("%s crc32c=%08x", body, crc32.Checksum([]byte(body), crc32.MakeTable(crc32.Castagnoli)))
		})
	}
	r.server = r.deploy(t)
	storageOf(t, r.server).load(t, data)
}
