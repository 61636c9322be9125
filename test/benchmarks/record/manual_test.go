package record

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// manualRows has the scenarios behind each row of the manual's table. For each way in which they can
// hold (y), not hold (n) or not apply (-), it has the cells that may stand there.
var manualRows = []struct {
	question, scenarios string
	cells               map[string][]string
}{
	{"renew locks by itself?", "long-work", map[string][]string{"y": {"yes"}, "n": {"no"}}},
	{"issue fencing tokens?", "late-write", map[string][]string{"y": {"yes"}, "n": {"no", "not in v0.10.0"}}},
	{"let a cut-off holder stop in time?", "silence", map[string][]string{"y": {"yes"}, "n": {"no"}}},
	{"notice a deleted lock?", "removed polled-removed", map[string][]string{"yy": {"at once", "at next renewal"}, "ny": {"if polled"}, "nn": {"no"}}},
	{"notice a Redis failover in time?", "fail-over polled-fail-over", map[string][]string{"ny": {"if polled"}, "nn": {"no"}, "--": {"–"}}},
	{
		"clean up after a lost reply?", "lost-answer late-answer reset-answer timed-out-answer",
		map[string][]string{"yyyy": {"yes"}, "nyyy": {"unless canceled"}, "nnyy": {"yes, but cannot cancel"}, "nnnn": {"no"}},
	},
	{"keep your deadline when the server hangs?", "frozen-server", map[string][]string{"y": {"yes"}, "n": {"not by default", "cannot cancel"}}},
}

func TestManual_Table_FollowsFromTheRecord(t *testing.T) {
	columns := []string{"redis/%s/interlock", "redis/%s/redsync", "redis/%s/redislock", "redis/%s/rueidislock", "etcd/%s/mutex", "zookeeper/%s/zk.Lock"}
	letters := map[string]string{"holds": "y", "breaks": "n", "differs": "n", "": "-"}
	r := readRecord(t)
	manual, err := os.ReadFile("../../../docs/moving-in.md")
	expect.OK(t, err)
	if count := fmt.Sprintf("[%d failure scenarios]", len(scenarios)); !strings.Contains(string(manual), count) {
		t.Errorf("the manual lacks %s", count)
	}
	for _, row := range manualRows {
		_, rest, _ := strings.Cut(string(manual), "| "+row.question+" | ")
		line, _, _ := strings.Cut(rest, "\n")
		cells := strings.Split(strings.TrimRight(line, " |\r"), " | ")
		if len(cells) != len(columns) {
			t.Fatalf("%q has the cells %q", row.question, cells)
		}
		for i, column := range columns {
			var outcomes strings.Builder
			for name := range strings.FieldsSeq(row.scenarios) {
				outcomes.WriteString(letters[r.seen[fmt.Sprintf(column, name)].Word])
			}
			if allowed := row.cells[outcomes.String()]; !slices.Contains(allowed, cells[i]) {
				t.Errorf("%q, column %d: got %q, but the outcomes %s allow %q", row.question, i+1, cells[i], &outcomes, allowed)
			}
		}
	}
}
