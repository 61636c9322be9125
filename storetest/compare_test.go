package storetest_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

// Postgres loses its locks in a failover, and Redlock keeps them.
func TestCompare_TwoStores_HasEveryFigure(t *testing.T) {
	var withoutToken atomic.Int32
	work := func(_ context.Context, h *lock.Handle) error {
		if _, ok := h.Token(); !ok {
			withoutToken.Add(1)
		}
		return nil
	}
	o := evaluate.Options{Rounds: 1, For: 10 * time.Millisecond, Callers: 2, Work: work}
	report := storetest.Compare(t, o, storetest.Redlock, storetest.Postgres)

	for _, r := range report.Results {
		if r.P50 == 0 || r.TokenP50 == 0 || r.TokensAlwaysOn || r.WorkMany == 0 || r.WorkOneName == 0 || r.Recovery == 0 {
			t.Errorf("a figure is missing: %+v", r)
		}
	}
	if withoutToken.Load() > 0 {
		t.Error("the work ran without a token")
	}
	if f := report.Results[0].Failover; !f.LockKept || f.TwoHolders {
		t.Errorf("Redlock's failover: %+v", f)
	}
	if f := report.Results[1].Failover; f.LockKept || !f.TwoHolders || f.Outage < 5*time.Second {
		t.Errorf("Postgres' failover: %+v", f)
	}
	asJSON, err := json.Marshal(report)
	expect.OK(t, err)
	page, err := os.ReadFile(filepath.Join(t.ArtifactDir(), "report.html"))
	expect.OK(t, err)
	for _, want := range []string{`"failover":{"lock_kept":true,"two_holders":false,`, `"work_one_name_per_second":`, ">Measured failover<", ">With your work<"} {
		if !strings.Contains(string(asJSON)+string(page), want) {
			t.Errorf("the JSON and the page lack %s", want)
		}
	}
}
