//go:build compat

package compat

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// A snapshot is the content of a fixture's file:
//
//	# comments
//	recorded UNIX-SECONDS
//	KIND RESULT
//
//	DATA
//
// A result of several lines repeats its kind on each.
type snapshot struct {
	recorded int64
	results  map[string]string // of each kind's write
	data     []string          // from storage.dump
}

func header(f format) string {
	return fmt.Sprintf("# Written by %s. Do not edit: scripts/compat -record=%[1]s makes this file.\n", f.name())
}

func (s snapshot) String() string {
	lines := []string{fmt.Sprint("recorded ", s.recorded)}
	for _, name := range slices.Sorted(maps.Keys(s.results)) {
		for line := range strings.SplitSeq(s.results[name], "\n") {
			lines = append(lines, name+" "+line)
		}
	}
	return strings.Join(lines, "\n") + "\n\n" + strings.Join(s.data, "\n") + "\n"
}

func parseSnapshot(t *testing.T, text string) snapshot {
	head, data, _ := strings.Cut(text, "\n\n")
	s := snapshot{results: map[string]string{}, data: strings.FieldsFunc(data, func(r rune) bool { return r == '\n' })}
	for line := range strings.SplitSeq(head, "\n") {
		switch name, value, _ := strings.Cut(line, " "); {
		case name == "#":
		case name == "recorded":
			s.recorded = number(t, value)
		case s.results[name] == "":
			s.results[name] = value
		default:
			s.results[name] += "\n" + value
		}
	}
	if s.recorded == 0 {
		t.Fatal("the fixture does not say when it was recorded")
	}
	return s
}

func (s snapshot) result(t *testing.T, kind string) string {
	if s.results[kind] == "" {
		t.Fatalf("the fixture has no line for %s", kind)
	}
	return s.results[kind]
}

// unixTime matches a number that may be a Unix time in seconds or milliseconds.
var unixTime = regexp.MustCompile(`\b\d{10}(\d{3})?\b`)

// rebased returns the data as if it had been recorded just now, so that no lock or row has expired.
// It moves each time that is within a week of the recording. Tokens, which have 16 digits, and
// the jobs' periods, which are far earlier, stay.
func (s snapshot) rebased() []string {
	const week = 7 * 24 * 60 * 60
	age := time.Now().Unix() - s.recorded
	data := make([]string, len(s.data))
	for i, line := range s.data {
		data[i] = unixTime.ReplaceAllStringFunc(line, func(text string) string {
			seconds, _ := strconv.ParseInt(text[:10], 10, 64)
			if seconds < s.recorded-week || seconds > s.recorded+week {
				return text
			}
			return strconv.FormatInt(seconds+age, 10) + text[10:]
		})
	}
	return data
}

func TestStored_OldSnapshot_OnlyItsExpiriesMove(t *testing.T) {
	const kept = "token=1600000000000000 success=1500000000000 keep=253402300799"
	before := time.Now().Unix()
	got := snapshot{recorded: 1600000000, data: []string{"1600003600 1600003600123", kept}}.rebased()
	until := number(t, got[0][:10])
	if until < before+3600 || until > time.Now().Unix()+3600 || got[0] != fmt.Sprintf("%d %[1]d123", until) || got[1] != kept {
		t.Errorf("at %d the data is %q", before, got)
	}
}

// joinWords makes a line of data. It quotes the words that need it, as in Go source.
func joinWords(words ...string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\"") || !strconv.CanBackquote(word) {
			quoted[i] = fmt.Sprintf("%#q", word)
		}
	}
	return strings.Join(quoted, " ")
}

// splitWords undoes joinWords.
func splitWords(t *testing.T, line string) (words []string) {
	for line != "" {
		word, _, _ := strings.Cut(line, " ")
		length := len(word)
		if line[0] == '"' || line[0] == '`' {
			quoted, err := strconv.QuotedPrefix(line)
			must(t, err)
			word, err = strconv.Unquote(quoted)
			must(t, err)
			length = len(quoted)
		}
		words = append(words, word)
		line = strings.TrimPrefix(line[length:], " ")
	}
	return words
}

func number(t *testing.T, text string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(text, 10, 64)
	must(t, err)
	return n
}
