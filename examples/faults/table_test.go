package faults

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The manual has the failovers with lag, without the last column, which a busy machine changes.
func TestManual_FailoverTable_IsMeasured(t *testing.T) {
	manual, err := os.ReadFile("../../docs/testing.md")
	must(t, err)
	gap := regexp.MustCompile(`  +`)
	for line := range strings.Lines(compare(t, failovers[1:])) {
		cells := gap.Split(strings.ToLower(line), -1)
		if row := "| " + strings.Join(cells[:5], " | ") + " |"; !strings.Contains(strings.ToLower(string(manual)), row) {
			t.Errorf("docs/testing.md lacks the row %s", row)
		}
	}
}
