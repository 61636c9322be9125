package faults

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The last column is left out, because a busy machine changes it.
func TestManual_FailoverTable_IsMeasured(t *testing.T) {
	manual, err := os.ReadFile("../../docs/testing.md")
	must(t, err)
	gap := regexp.MustCompile(`  +`)
	for line := range strings.Lines(compare(t, failovers)) {
		cells := gap.Split(strings.ToLower(line), -1)
		if row := "| " + strings.Join(cells[:5], " | ") + " |"; !strings.Contains(strings.ToLower(string(manual)), row) {
			t.Errorf("docs/testing.md lacks the row %s", row)
		}
	}
}
