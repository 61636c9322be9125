package benchtable

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"
)

const (
	// maxColumns of stores fit a terminal. Further stores get another table.
	maxColumns = 6
	labelWidth = 25
	lineWidth  = 80
)

// Text returns the table and its notes for a terminal.
func (t Table) Text() string {
	var b strings.Builder
	for from := 0; from < len(t.Names); from += maxColumns {
		b.WriteString(t.columns(from, min(from+maxColumns, len(t.Names))))
	}
	b.WriteString(wrap("* marks the clear best of a row, and ≈ a difference from another store that may be noise. " +
		"p99, fairness, longest wait, recovery and failovers are not ranked."))
	for _, note := range t.Notes {
		b.WriteString(wrap(note))
	}
	return b.String()
}

func (t Table) columns(from, to int) string {
	var aligned strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', tabwriter.AlignRight)
	line := func(label string, cells []string) {
		fmt.Fprintf(w, "%-*s\t%s\t\n", labelWidth, label, strings.Join(cells, "\t"))
	}
	names := t.Names[from:to]
	for _, s := range t.Sections {
		line(strings.ToUpper(s.Title), names)
		for _, r := range s.Rows {
			var cells []string
			for _, c := range r.Cells[from:to] {
				cells = append(cells, c.marked())
			}
			line(r.Label, cells)
		}
		line("", make([]string, len(names)))
	}
	_ = w.Flush() // into memory

	var trimmed strings.Builder
	for padded := range strings.Lines(aligned.String()) {
		trimmed.WriteString(strings.TrimRight(strings.TrimPrefix(padded, "  "), " \n") + "\n")
	}
	return trimmed.String()
}

func (c Cell) marked() string {
	switch {
	case c.Best:
		return "*" + c.Text
	case c.Ties != "":
		return "≈" + c.Text
	}
	return cmp.Or(c.Text, "-")
}

// wrap breaks a paragraph into lines, and indents all but the first.
func wrap(paragraph string) string {
	words := strings.Fields(paragraph)
	lines := []string{words[0]}
	for _, word := range words[1:] {
		if last := len(lines) - 1; len(lines[last])+len(word) < lineWidth {
			lines[last] += " " + word
		} else {
			lines = append(lines, "  "+word)
		}
	}
	return strings.Join(lines, "\n") + "\n"
}
