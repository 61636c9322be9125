package main

import (
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strings"
)

// skippedTest is a test, or a conformance check, that could not run on this machine.
type skippedTest struct{ pkg, name, reason string }

// testLog is what the output of go test -json says besides passes and failures.
type testLog struct {
	skipped []skippedTest
	retries int // of timing assertions
}

var (
	logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.*)`)
	// skippedCheck leaves out the checks that do not apply to a store on any system.
	skippedCheck = regexp.MustCompile(`^not run: (\S+): (.*(loopback|stop and continue processes).*)`)
)

func readLog(events io.Reader) (l testLog, _ error) {
	type testID struct{ pkg, name string }
	lastLine := make(map[testID]string)
	for decoder := json.NewDecoder(events); ; {
		var e struct {
			Action  string `json:"action"`
			Package string `json:"package"`
			Test    string `json:"test"`
			Output  string `json:"output"`
		}
		err := decoder.Decode(&e)
		if errors.Is(err, io.EOF) {
			return l, nil
		} else if err != nil {
			return l, err
		}
		id := testID{strings.TrimPrefix(e.Package, "github.com/interlock-go/lock/"), e.Test}
		l.retries += strings.Count(e.Output, "timing assertion retried")
		if line := logLine.FindStringSubmatch(e.Output); line != nil {
			lastLine[id] = line[1]
			if check := skippedCheck.FindStringSubmatch(line[1]); check != nil {
				l.skipped = append(l.skipped, skippedTest{id.pkg, check[1], check[2]})
			}
		}
		if e.Action == "skip" && e.Test != "" {
			reason := strings.TrimPrefix(lastLine[id], "NOT RUN: "+e.Test+" ")
			l.skipped = append(l.skipped, skippedTest{id.pkg, id.name, reason})
		}
	}
}

// leftOutByShort matches the reasons of expect.Slow, and of package testserver, which names
// a server and then its remedy in parentheses.
var leftOutByShort = regexp.MustCompile(`-short is set|^needs \S+ \(`)

// describeSkipped returns a line for each package and reason.
func describeSkipped(tests []skippedTest) string {
	var headings []string
	names := make(map[string][]string)
	for _, t := range tests {
		heading := "NOT RUN in " + t.pkg + ": " + t.reason
		if names[heading] == nil {
			headings = append(headings, heading)
		}
		names[heading] = append(names[heading], t.name)
	}
	var text strings.Builder
	for _, heading := range headings {
		text.WriteString(heading + ": " + strings.Join(names[heading], ", ") + "\n")
	}
	return text.String()
}
