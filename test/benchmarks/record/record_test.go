package record

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

var update = flag.Bool("update", false, "write what is seen into "+seenFile+" and "+page)

const (
	page     = "README.md"
	seenFile = "testdata/seen.json" // what came of the last run with -update
)

// scenario is a known way in which locks break.
type scenario struct {
	name string // in the tests' names
	what string // for the page
	seen string // reports of others: owner/repository#number
	play func(*cell) outcome
	on   []*store  // nil: all
	with []library // nil: those of the store

	picture string // the title of one that is made of the run with ours; "": none
}

// outcome is what came of a scenario with a library.
type outcome struct {
	Word string `json:"word"`           // holds, breaks, or differs: it does what it says, which is something else
	Fact string `json:"fact"`           // what was seen, the same each time
	Took string `json:"took,omitempty"` // what was measured
}

func holds(fact string, took ...string) outcome {
	return outcome{"holds", fact, strings.Join(took, "")}
}

func breaks(fact string, took ...string) outcome {
	return outcome{"breaks", fact, strings.Join(took, "")}
}

func differs(fact string, took ...string) outcome {
	return outcome{"differs", fact, strings.Join(took, "")}
}

// record are outcomes by store/scenario/library, as -run has it.
type record struct {
	mu   sync.Mutex
	seen map[string]outcome
}

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		holdInChild()
		return
	}
	flag.Parse()
	// Scenarios wait for most of their time.
	if err := flag.Set("test.parallel", strconv.Itoa(8*runtime.GOMAXPROCS(0))); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// TestRecord_AllLibraries plays the scenarios, and fails where Interlock's outcome differs from
// the page. Another library's is only logged: it changes with its version. make record runs it.
func TestRecord_AllLibraries(t *testing.T) {
	r := readRecord(t)
	if *update {
		t.Cleanup(func() { r.write(t) })
	}
	for _, s := range stores {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			shared := s.start(t)
			for _, sc := range scenarios {
				for _, l := range sc.libraries(s) {
					t.Run(sc.name+"/"+l.name, func(t *testing.T) {
						t.Parallel()
						is := play(t, s, shared, l, sc)
						t.Logf("%s: %s %s", is.Word, is.Fact, is.Took)
						r.enter(t, key(s, sc, l), is, l.name == interlock)
					})
				}
			}
		})
	}
}

func key(s *store, sc scenario, l library) string { return s.name + "/" + sc.name + "/" + l.name }

// libraries are those with which the scenario is played on a store.
func (sc scenario) libraries(s *store) []library {
	switch {
	case sc.on != nil && !slices.Contains(sc.on, s):
		return nil
	case sc.with != nil:
		return sc.with
	default:
		return s.libraries
	}
}

func readRecord(t *testing.T) *record {
	r := &record{seen: map[string]outcome{}}
	text, err := os.ReadFile(seenFile)
	if err == nil {
		err = json.Unmarshal(text, &r.seen)
	}
	if err != nil && !(*update && errors.Is(err, os.ErrNotExist)) {
		t.Fatal(err)
	}
	return r
}

// enter compares what was seen with the page, or notes it for that.
func (r *record) enter(t *testing.T, key string, is outcome, ours bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	was := r.seen[key]
	switch {
	case strings.Contains(key, "/order/") && was.Fact == "no" && is.Fact == "yes": // a store without FIFO may keep the order by chance
	case *update:
		r.seen[key] = is
	case is.Word == was.Word && is.Fact == was.Fact:
	case ours:
		t.Errorf("%s says: %s: %s (-update writes it anew)", page, was.Word, was.Fact)
	default:
		t.Logf("%s says: %s: %s", page, was.Word, was.Fact)
	}
}

// write writes what was seen, without what is played no more.
func (r *record) write(t *testing.T) {
	keys := playable()
	maps.DeleteFunc(r.seen, func(key string, _ outcome) bool { return !slices.Contains(keys, key) })
	text, err := json.MarshalIndent(r.seen, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(seenFile, append(text, '\n'), 0o666); err != nil {
		t.Fatal(err)
	}
}

// playable are the keys of all that is played.
func playable() (keys []string) {
	for _, s := range stores {
		for _, sc := range scenarios {
			for _, l := range sc.libraries(s) {
				keys = append(keys, key(s, sc, l))
			}
		}
	}
	slices.Sort(keys)
	return keys
}

// TestPage wants the page to be that of the last run, and the run to have been of the
// scenarios, libraries and versions that there are.
func TestPage(t *testing.T) {
	r := readRecord(t)
	if *update {
		if err := os.WriteFile(page, []byte(r.page(t)), 0o666); err != nil {
			t.Fatal(err)
		}
		return
	}
	if have, want := slices.Sorted(maps.Keys(r.seen)), playable(); !slices.Equal(have, want) {
		t.Errorf("%s has outcomes for\n%q\nand there are\n%q\nrun the tests with -update", seenFile, have, want)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if want := r.page(t); strings.ReplaceAll(string(text), "\r\n", "\n") != want {
		t.Errorf("%s is not what -update writes; want\n%s", page, want)
	}
}

const preface = `# Failure scenarios, compared

Each row is a known way in which distributed locks fail, tested on real servers with Interlock and with other libraries for the same stores. **Bold** is a failure. *Italic* is a design choice or a documented limit. Links lead to reports of the problem, in any library.

A holder checks its lock every few milliseconds, without sending a request. Only in the polled scenarios does it ask the store each time, if its library has a call for that.

The TTL is 2 s where a lock must expire, 6 to 8 s in server failures, and otherwise usually 30 s. Times come from one run of 16 scenarios at a time on two cores, so they include waiting for a processor. They show only whether something takes milliseconds or seconds: for the time of a hand-off, see the [benchmarks](speed.md). In test/benchmarks:

    go test ./record -v -run Record//paused   # one scenario, with its events
    go test ./record -update                  # regenerate this page

`

// page is the whole page.
func (r *record) page(t *testing.T) string {
	var b strings.Builder
	b.WriteString(preface)
	b.WriteString("| Library | Version | Setup |\n|---|---|---|\n")
	versions, err := os.ReadFile("../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range used {
		version := "–"
		if p.module != "" {
			m := regexp.MustCompile(`(?m)^\s+` + regexp.QuoteMeta(p.module) + ` (v\S+)`).FindSubmatch(versions)
			if m == nil {
				t.Fatalf("go.mod has no %s", p.module)
			}
			version = string(m[1])
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", p.names, version, p.how)
	}
	for _, g := range groups {
		fmt.Fprintf(&b, "\n## %s\n\n| Scenario | Interlock | Others |\n|---|---|---|\n", g.title)
		for _, sc := range g.scenarios {
			ours, others := r.row(sc)
			what := sc.what
			for report := range strings.FieldsSeq(sc.seen) {
				repository, number, _ := strings.Cut(report, "#")
				what += fmt.Sprintf(" [%s](https://github.com/%s/issues/%s)", report[strings.Index(report, "/")+1:], repository, number)
			}
			fmt.Fprintf(&b, "| `%s`: %s | %s | %s |\n", sc.name, what, ours, others)
		}
	}
	return b.String()
}

// row returns the cells of a scenario for Interlock and for the other libraries.
func (r *record) row(sc scenario) (ours, others string) {
	var us, them []seen
	for _, s := range stores {
		for _, l := range sc.libraries(s) {
			if o := (seen{l.label, r.seen[key(s, sc, l)]}); l.name == interlock {
				us = append(us, o)
			} else {
				them = append(them, o)
			}
		}
	}
	return together(us), together(them)
}

// seen is an outcome, and with whom.
type seen struct {
	who string
	outcome
}

var (
	words = []string{"breaks", "differs", "holds"}
	marks = map[string]string{"breaks": "**", "differs": "*"}
)

// together are outcomes, the worst first; who saw the same stands together.
func together(all []seen) string {
	var parts []string
	listed := 0
	for _, word := range words {
		for i, o := range all {
			same := func(p seen) bool { return p.Word == o.Word && p.Fact == o.Fact }
			if o.Word != word || slices.ContainsFunc(all[:i], same) {
				continue
			}
			var who []string
			for _, p := range all {
				if same(p) {
					who = append(who, strings.TrimSuffix(p.who+" ("+p.Took+")", " ()"))
				}
			}
			if listed += len(who); listed == len(all) && len(who) > 2 && o.Took == "" {
				if len(parts) > 0 {
					who = []string{"the rest"}
				} else if len(who) >= len(stores) {
					who = []string{"all"}
				}
			}
			parts = append(parts, marks[word]+o.Fact+marks[word]+": "+strings.Join(who, ", "))
		}
	}
	return strings.Join(parts, "<br>")
}
