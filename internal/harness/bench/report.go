package bench

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/feature/benchtable"
)

// Report has a result for each distinct URL, in the order of the targets.
type Report struct {
	*evaluate.Report

	twins []twin
}

// twin is a target that was not measured, because an earlier one has the same URL.
type twin struct {
	position        int // among the targets
	name, sameURLAs string
}

// WriteText writes r for a terminal.
func (r *Report) WriteText(w io.Writer) error {
	var b strings.Builder
	b.WriteString(r.String())
	for _, note := range r.twinNotes() {
		fmt.Fprintln(&b, note)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// twinNotes returns a sentence for each target that has no column of its own.
func (r *Report) twinNotes() (notes []string) {
	for _, t := range r.twins {
		notes = append(notes, fmt.Sprintf("%s has the same URL as %s, and shares its column.", t.name, t.sameURLAs))
	}
	return notes
}

// WriteJSON writes a result for every target, since scripts look for them by name or position.
func (r *Report) WriteJSON(w io.Writer) error {
	type object = map[string]any
	all := *r.Report
	for _, t := range r.twins {
		all.Ties = slices.Concat(all.Ties, t.inheritTies(all.Ties))
	}
	text, err := json.Marshal(all)
	if err != nil {
		return err
	}
	if len(r.twins) == 0 {
		return json.NewEncoder(w).Encode(json.RawMessage(text))
	}
	var report map[string]json.RawMessage
	var parts struct {
		Stores []object `json:"stores"`
	}
	if err := cmp.Or(json.Unmarshal(text, &report), json.Unmarshal(text, &parts)); err != nil {
		return err
	}
	stores := parts.Stores
	for _, t := range r.twins {
		store := maps.Clone(stores[slices.IndexFunc(stores, func(s object) bool { return s["name"] == t.sameURLAs })])
		store["name"] = t.name
		store["same_url_as"] = t.sameURLAs
		stores = slices.Insert(stores, t.position, store)
	}
	if report["stores"], err = json.Marshal(stores); err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(report)
}

// inheritTies returns the ties of t.sameURLAs, under the name of t.
func (t twin) inheritTies(ties []evaluate.Tie) (inherited []evaluate.Tie) {
	renamed := map[string]string{t.sameURLAs: t.name, t.sameURLAs + benchtable.TokenSuffix: t.name + benchtable.TokenSuffix}
	for _, tie := range ties {
		if own := (evaluate.Tie{Column: tie.Column, A: cmp.Or(renamed[tie.A], tie.A), B: cmp.Or(renamed[tie.B], tie.B)}); own != tie {
			inherited = append(inherited, own)
		}
	}
	return inherited
}
