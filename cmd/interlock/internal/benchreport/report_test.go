package benchreport

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func withFailedStore() *Report {
	return New(&evaluate.Report{Results: []evaluate.Result{
		{Name: "redis", P50: 2 * time.Millisecond, P99: 5 * time.Millisecond},
		{Name: "etcd", Failed: errors.New("<no leader>")},
	}})
}

func TestReport_AsJSON_HasSecondsAndErrors(t *testing.T) {
	out, err := json.Marshal(withFailedStore())
	expect.OK(t, err)
	for _, want := range []string{`"p50_seconds":0.002000,`, `"within_spread":[]`, "no leader"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("%s lacks %s", out, want)
		}
	}
}

func TestWritePage_FailedStore_DrawsOnlyWhatWasMeasured(t *testing.T) {
	var page strings.Builder
	expect.OK(t, withFailedStore().WritePage(&page))
	if want := "Measurement failed: &lt;no leader&gt;"; !strings.Contains(page.String(), want) {
		t.Errorf("the page does not say %q", want)
	}
	if n := strings.Count(page.String(), "<svg"); n != 1 {
		t.Errorf("%d charts, want only the latency", n)
	}
}
