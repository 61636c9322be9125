package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/harness/bench"
)

// To measure a crash, Compare runs the test binary again, and kills it.
func init() { bench.Holder() }

// Compare measures each of kinds, or all five if none is given:
//
//   - its speed with and without fencing tokens, and with o.Work if that is set;
//   - the recovery after a holder's process is killed;
//   - a failover: whether a held lock is kept, whether it gets two holders, and how long grants stop.
//
// The first two run on the servers of [StartStock], and the failover on those of [StartReplicated],
// with the default TTL. The zero Options take about 90 s for five stores. Run it without -race, and
// beside no other test. Compare sets o.Peers, o.Kill, o.Prefix and o.Servers itself.
//
// The report has one Result for each of kinds, in that order and under the Kind's name. Compare logs
// it, and writes it as report.html to t.ArtifactDir, which "go test -artifacts" keeps. A further call
// in the same test writes report-2.html. If a measurement has failed, Compare then calls t.Fatal.
func Compare(t testing.TB, o evaluate.Options, kinds ...Kind) *evaluate.Report {
	t.Helper()
	kinds = orAll(kinds)
	targets := make([]bench.Target, len(kinds))
	for i, kind := range kinds {
		targets[i] = bench.Target{URL: StartStock(t, kind).URL, Name: string(kind), Position: string(kind)}
	}
	report, err := bench.Measure(t.Context(), targets, o, open)
	if err != nil {
		t.Fatalf("storetest: Compare: %v", err)
	}
	if o.Progress != nil {
		o.Progress("failovers")
	}
	addFailovers(t, kinds, report.Results)

	path, err := savePage(t.ArtifactDir(), report)
	t.Logf("\n%v\nWith go test -artifacts, this report stays in %s", report, path)
	if err = errors.Join(err, report.Err()); err != nil {
		t.Fatalf("storetest: Compare: %v", err)
	}
	return report.Report
}

// addFailovers starts all servers first, since that would slow an election. The failovers mostly
// wait, so they run at the same time.
func addFailovers(t testing.TB, kinds []Kind, results []evaluate.Result) {
	t.Helper()
	trials := make([]*failoverTrial, len(kinds))
	for i, kind := range kinds {
		trials[i] = newFailoverTrial(t, StartReplicated(t, kind))
	}
	var running sync.WaitGroup
	for i, trial := range trials {
		running.Go(func() {
			var err error
			if results[i].Failover, err = trial.run(t.Context()); err != nil {
				results[i].Failed = errors.Join(results[i].Failed, fmt.Errorf("failover: %w", err))
			}
		})
	}
	running.Wait()
}

// savePage replaces no earlier report.
func savePage(dir string, report *bench.Report) (path string, _ error) {
	var page bytes.Buffer
	if err := report.WritePage(&page); err != nil {
		return "", err
	}
	path = filepath.Join(dir, "report.html")
	for n := 2; exists(path); n++ {
		path = filepath.Join(dir, fmt.Sprintf("report-%d.html", n))
	}
	return path, os.WriteFile(path, page.Bytes(), 0o644) //nolint:gosec // others may read it
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
