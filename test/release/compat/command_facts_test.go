//go:build compat

package compat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

var (
	// stableKeys are the JSON keys whose values are compared. Of others, only the type is.
	stableKeys = []string{"name", "state", "job", "ttl", "code", "detachable"}
	// What bench and torture print under chanceKeys differs from run to run.
	chanceKeys = []string{"faults", "growth", "successor_seconds", "within_spread"}
	// timedEvents report waits, and so depend on time.
	timedEvents = []string{"blocked", "waited", "staying"}
)

// facts returns what a caller may rely on after the process has ended. A later version may add to it.
func (p *process) facts() []string {
	facts := append(p.environmentFacts(), fmt.Sprint("exit code ", p.wait()))
	for _, stream := range []string{"stdout", "stderr"} {
		facts = append(facts, streamFacts(stream, p.output(stream))...)
	}
	slices.Sort(facts)
	return slices.Compact(facts)
}

func (p *process) environmentFacts() (facts []string) {
	seen := map[string]int{}
	for _, variable := range p.environment() {
		name, value, _ := strings.Cut(variable, "=")
		seen[name]++
		varies := name == "REPORT" || name == "LOCK_TOKEN" || strings.HasPrefix(name, "INTERLOCK_PARENT_") ||
			name == "LOCK_PERIOD" && !strings.Contains(p.line, "--scheduled") || value == p.vars["TICKET"]
		if varies && value != "" {
			facts = append(facts, "COMMAND has "+name)
		} else {
			facts = append(facts, fmt.Sprintf("COMMAND has %s=%q", name, value))
		}
	}
	for _, name := range []string{"LOCK_URL", "LOCK_TOKEN", "LOCK_PERIOD"} { // their absence means something
		if len(seen) > 0 && seen[name] == 0 {
			facts = append(facts, "COMMAND has no "+name)
		}
	}
	return append(facts, fmt.Sprint("runs of COMMAND: ", seen["ARGUMENTS"]))
}

// streamFacts describes one JSON document, or one on each line.
func streamFacts(stream, text string) (facts []string) {
	documents := []string{text}
	if !json.Valid([]byte(text)) {
		documents = slices.Collect(strings.Lines(text))
	}
	onlyJSON := true
	for _, document := range documents {
		var value any
		if json.Unmarshal([]byte(document), &value) != nil {
			onlyJSON = false
			continue
		}
		object, _ := value.(map[string]any)
		event, _ := object["msg"].(string)
		// An event is one word. The texts of the library's log may change.
		if !slices.Contains(timedEvents, event) && !strings.Contains(event, " ") {
			facts = append(facts, jsonFacts(stream+" has "+event, value)...)
		}
	}
	if onlyJSON && stream == "stdout" {
		facts = append(facts, "stdout has no plain text")
	}
	return facts
}

func jsonFacts(path string, value any) (facts []string) {
	switch value := value.(type) {
	case nil: // the key may get a value
	case map[string]any:
		for key, member := range value {
			if !slices.Contains(chanceKeys, key) {
				facts = append(facts, jsonFacts(path+"."+key, member)...)
			}
		}
	case []any:
		for _, element := range value {
			facts = append(facts, jsonFacts(path+"[]", element)...)
		}
	default:
		if _, key, _ := strings.Cut(path, "."); slices.Contains(stableKeys, key) {
			facts = append(facts, fmt.Sprintf("%s=%#v", path, value))
		} else {
			facts = append(facts, fmt.Sprintf("%s as %T", path, value))
		}
	}
	return append(facts, path)
}

// without returns the facts that others lacks.
func without(facts, others []string) []string {
	return slices.DeleteFunc(slices.Clone(facts), func(fact string) bool { return slices.Contains(others, fact) })
}
