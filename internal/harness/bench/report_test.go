package bench

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func reportOf(r *evaluate.Report) *Report { return &Report{Report: r} }

func withFailedStore() *Report {
	return reportOf(&evaluate.Report{Results: []evaluate.Result{
		{Name: "redis", P50: 2 * time.Millisecond, P99: 5 * time.Millisecond},
		{Name: "etcd", Failed: errors.New("<no leader>")},
	}})
}

func TestReport_AsJSON_HasSecondsAndErrors(t *testing.T) {
	out, err := json.Marshal(withFailedStore())
	expect.OK(t, err)
	for _, want := range []string{`"p50_seconds":0.002,`, `"within_spread":[]`, "no leader"} {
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
	if n := strings.Count(page.String(), `class="card chart"`); n != 1 {
		t.Errorf("%d charts, want only the latency", n)
	}
}

func TestWritePage_SeveralStores_AreColumnsWithMarksForNoise(t *testing.T) {
	var out strings.Builder
	expect.OK(t, reportOf(&evaluate.Report{
		Results: []evaluate.Result{
			{Name: "dead", Many: 900, Failed: errors.New("gave up")},
			{Name: "a", Many: 300, TokenMany: 99},
			{Name: "b", Many: 200, TokenMany: 98},
			{Name: "<script>", Many: 199, P50: time.Second},
		},
		Rates: map[string][]evaluate.Rate{"b": {{Callers: 1, PerSecond: 100}, {Callers: 2, PerSecond: 200}}},
		Ties: []evaluate.Tie{
			{Column: "callers/s", A: "<script>", B: "b"}, {Column: "callers/s", A: "a", B: "a+token"}, {Column: "callers/s", A: "a+token", B: "b+token"},
		},
	}).WritePage(&out))
	for part, want := range map[string]int{
		"<table": 1, `scope="col"`: 4, "<script": 0, "<td><b>": 1, "<abbr": 4,
		"<td>900</td><td><b>300</b></td>": 1, `against b">≈ 199`: 1, `against b">≈ 99`: 1,
		"<td>no":          0, // the guarantees are not known
		`class="line s0"`: 0, // b's line does not take the colour of the first store
	} {
		if got := strings.Count(out.String(), part); got != want {
			t.Errorf("the page has %q %d times, want %d", part, got, want)
		}
	}
}

func TestReport_StoreWithCounter_EachFormatHasBothFigures(t *testing.T) {
	r := reportOf(&evaluate.Report{
		Results: []evaluate.Result{{
			Name: "a", Guarantees: lock.Guarantees{Backend: "redlock", Fencing: lock.FencingVolatile},
			P50: 123 * time.Millisecond, TokenP50: 124 * time.Millisecond,
		}},
		Rates: map[string][]evaluate.Rate{"a": {{Callers: 1, PerSecond: 8}, {Callers: 2, PerSecond: 16}}},
	})
	var out strings.Builder
	expect.OK(t, r.WritePage(&out))
	expect.OK(t, r.WriteJSON(&out))
	expect.OK(t, r.WriteText(&out))
	for part, want := range map[string]int{
		"123ms": 3, "124ms": 3, "a&#43;token</span>": 1, `"p50_seconds":0.123,`: 1, "GUARANTEES": 1, "Measured on": 1,
	} {
		if got := strings.Count(out.String(), part); got != want {
			t.Errorf("the page, the JSON and the text have %q %d times, want %d", part, got, want)
		}
	}
}
