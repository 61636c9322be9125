//go:build linux

package operations

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

var update = flag.Bool("update", false, "write the table into docs/internals/matrix.md")

const pagePath = "../../../docs/internals/matrix.md"

var (
	pageSection = regexp.MustCompile(`(?s)<!-- operations:[^\n]*-->\n(.*)<!-- /operations -->`)
	// settingName matches a word with an underscore, which the page shows as code.
	settingName = regexp.MustCompile(` ([a-z]+(?:_[a-z]+)+)\b`)
)

// TestPage compares the table in the manual with the declarations that the cells assert.
func TestPage(t *testing.T) {
	m, err := declared.plan(catalog.All())
	if err != nil {
		t.Error("the declarations are incomplete: see TestDeclarations")
	}
	page, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}
	at := pageSection.FindSubmatchIndex(page)
	if at == nil {
		t.Fatalf("%s has no section for the table", pagePath)
	}
	switch want := m.render(); {
	case string(page[at[2]:at[3]]) == want:
	case *update:
		if err := os.WriteFile(pagePath, slices.Concat(page[:at[2]], []byte(want), page[at[3]:]), 0o600); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("%s is out of date: run go test ./test/system/operations -run Page -update", pagePath)
	}
}

// render returns a table for each group of operations, each followed by its notes.
func (m *matrix) render() string {
	var page strings.Builder
	var notes []string
	for _, group := range groups {
		first := len(notes)
		fmt.Fprintf(&page, "### %s\n\n", group.title)
		head, rule := "| set-up |", "|---|"
		for _, operation := range group.operations {
			fmt.Fprintf(&page, "- **%s**: %s\n", operation.name, operation.meaning)
			head, rule = head+" "+string(operation.name)+" |", rule+"---|"
		}
		fmt.Fprintf(&page, "\n%s\n%s\n", head, rule)
		page.WriteString(m.renderRows(group.operations, func(reason string) int {
			if !slices.Contains(notes[first:], reason) {
				notes = append(notes, reason)
			}
			return first + slices.Index(notes[first:], reason) + 1
		}))
		page.WriteString("\n")
		for i := first; i < len(notes); i++ {
			fmt.Fprintf(&page, "%d. %s\n", i+1, settingName.ReplaceAllString(notes[i], " `$1`"))
		}
		if len(notes) > first {
			page.WriteString("\n")
		}
	}
	return page.String() + m.renderConditions()
}

// renderConditions lists the conditions, and the outcomes that only they cause.
func (m *matrix) renderConditions() string {
	var page strings.Builder
	page.WriteString("### Two things at once\n\nSome cells run again under one or more conditions. Each condition meets each operation and each store at least once.\n\n")
	for _, c := range conditions {
		fmt.Fprintf(&page, "- **%s**: %s\n", c.name, c.meaning)
	}
	page.WriteString("\nThe results are those above, except for these:\n\n| condition | stores | operations | result | reason |\n|---|---|---|---|---|\n")
	for _, e := range declared.exceptions {
		if e.Under == "" {
			continue
		}
		var stores, in []string
		for _, setup := range m.setups {
			if e.On(setup) {
				stores = append(stores, setup.Page)
			}
		}
		if m.breadth(e.On) >= m.breadth(networked) {
			stores = []string{"all"}
		}
		for _, operation := range e.In {
			in = append(in, string(operation))
		}
		fmt.Fprintf(&page, "| %s | %s | %s | %s | %s |\n", e.Under, strings.Join(slices.Compact(stores), ", "), strings.Join(in, ", "), renderOutcome(e), e.Because)
	}
	return page.String() + "\n"
}

// renderRows returns one row for all set-ups of a store that have the same results. It leaves out those
// that can have none of the operations.
func (m *matrix) renderRows(columns []description, note func(reason string) int) string {
	type row struct{ page, results string }
	var rows []row
	names := make(map[row][]string)
	for _, setup := range m.setups {
		r := row{page: setup.Page}
		for _, operation := range columns {
			r.results += " " + m.renderCell(position{setup.Name, operation.name}, note) + " |"
		}
		if names[r] == nil {
			rows = append(rows, r)
		}
		names[r] = append(names[r], setup.Name)
	}
	var text strings.Builder
	for _, r := range rows {
		if hasNone := strings.Trim(r.results, " –|") == ""; hasNone {
			continue
		}
		fmt.Fprintf(&text, "| [%s](../backends/%s.md) |%s\n", strings.Join(names[r], ", "), r.page, r.results)
	}
	return text.String()
}

// renderCell returns the outcomes of an operation's variants. note returns the number of a reason.
func (m *matrix) renderCell(at position, note func(reason string) int) string {
	var variants, outcomes []string
	for _, cell := range m.cells {
		if (position{cell.setup.Name, cell.action.Operation}) == at && cell.conditions == nil {
			variants, outcomes = append(variants, cell.action.Variant), append(outcomes, renderExceptions(cell.exceptions, note))
		}
	}
	switch len(slices.Compact(slices.Clone(outcomes))) {
	case 0:
		return "–"
	case 1:
		return outcomes[0]
	}
	for i, variant := range variants {
		if variant != "" {
			outcomes[i] = "*" + variant + "*: " + outcomes[i]
		}
	}
	slices.SortStableFunc(outcomes, func(a, b string) int { return strings.Count(a[:1], "*") - strings.Count(b[:1], "*") })
	return strings.Join(outcomes, "<br>")
}

func renderExceptions(exceptions []Exception, note func(reason string) int) string {
	if len(exceptions) == 0 {
		return "ok"
	}
	words := make([]string, len(exceptions))
	for i, e := range exceptions {
		words[i] = fmt.Sprintf("%s (%d)", renderOutcome(e), note(e.Because))
	}
	return strings.Join(words, ", ")
}

func renderOutcome(e Exception) string {
	words := string(e.Outcome)
	if e.Locks != nil && e.Outcome == LocksLost {
		words = "affected " + words
	}
	if e.Maybe {
		words = "maybe " + words
	}
	if e.For > 0 {
		words += fmt.Sprintf(" for up to %g s", e.For.Seconds())
	}
	return words
}
