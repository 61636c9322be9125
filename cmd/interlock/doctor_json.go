package main

import "github.com/interlock-go/lock/internal/storekit/checkup"

// findingJSON is a line of doctor --json. Scripts read it, so its keys stay.
type findingJSON struct {
	Store     string `json:"store"`
	Role      string `json:"role,omitempty"`
	Severity  string `json:"severity"`
	Message   string `json:"message"`
	Impact    string `json:"impact"`
	Fix       string `json:"fix"`
	TokenBase int64  `json:"token_base,omitempty"`
}

func newFindingJSON(store string, f checkup.Finding) findingJSON {
	line := findingJSON{Store: store, Severity: "warning", Message: f.What, Impact: f.Why, Fix: f.Mend}
	switch {
	case f.Unchecked:
		line.Severity = "skipped"
	case f.Note:
		line.Severity = "info"
	case f.Grave:
		line.Severity = "critical"
	}
	return line
}
