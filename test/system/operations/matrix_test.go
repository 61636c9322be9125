//go:build linux

package operations

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/test/internal/catalog"
)

var (
	cellsAtOnce = flag.Int("cells", 24*runtime.GOMAXPROCS(0), "how many cells of weight 1 run at a time")
	onlySample  = flag.Bool("sample", false, "run one cell of each operation")
	onlyUnder   = flag.String("under", "", "run the cells under these `conditions`, such as tls,latency")
)

const (
	cellEnv      = "OPERATIONS_CELL"    // names the cell that this process is to run
	deployedLine = "the servers are up" // lets the next cell start
	logDir       = "../../../bin/operations"
	problemMark  = "PROBLEM:"
	cellTimeout  = 10 * time.Minute
)

// finalSummary is printed after the output of failed cells.
var finalSummary string

func TestMain(m *testing.M) {
	m.Run()
	fmt.Print(finalSummary)
}

func TestMatrix_Long(t *testing.T) {
	m, _ := declared.plan(catalog.All()) // TestDeclarations reports the error
	if *onlyUnder != "" {
		m = declared.everyCellUnder(parseConditions(*onlyUnder))
		if len(m.cells) == 0 {
			t.Fatalf("no cell can run under %q: docs/internals/matrix.md lists the conditions", *onlyUnder)
		}
	}
	if runOwnCell(t, m.cells) {
		return
	}
	buildCommand(t)
	var mu sync.Mutex
	results := make(map[string]result)
	cells := m.cells
	if *onlySample {
		cells = m.sample()
	}
	runCells(t, cells, func(t *testing.T, s spec, r result) {
		mu.Lock()
		results[s.name()] = r
		mu.Unlock()
		saveLog(t, s, r)
		switch {
		case len(r.problems) > 0:
			fmt.Println("FAIL", s.name(), r.problems[0]) // go test shows the rest only at the end
			t.Errorf("%s\n\n%s", strings.Join(r.problems, "\n"), r.output)
		case r.skipped:
			t.Skip(r.output)
		default:
			t.Log(r.output)
		}
	})
	finalSummary = summary(m, results)
}

// saveLog writes a cell's output to logDir, where it can be read while other cells run.
func saveLog(t *testing.T, s spec, r result) {
	path := filepath.Join(logDir, s.name()+".log")
	var text []byte
	if r.firstRun != nil {
		text = fmt.Appendf(text, "%s\nThe cell runs again, alone.\n\n", r.firstRun.output)
	}
	text = fmt.Appendf(text, "%sLongest stall of the machine: %.1f s\nProcessor time: %.1f s\n", r.output, r.stall.Seconds(), r.cpu.Seconds())
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o644)); err != nil {
		t.Error(err)
	}
}

// runOwnCell runs a cell if this process was started for one, and reports whether it was.
func runOwnCell(t *testing.T, cells []spec) bool {
	i := slices.IndexFunc(cells, func(s spec) bool { return s.name() == os.Getenv(cellEnv) })
	if i >= 0 {
		runCell(t, cells[i])
	}
	return os.Getenv(cellEnv) != ""
}

// weight is the processor time that a running cell of a set-up takes, as a multiple of most cells'.
// The last line of a cell's log has the measurement.
func weight(s catalog.Setup) int {
	switch {
	case named("mongodb-replica-set")(s):
		return 10
	case onPage("kubernetes", "s3", "mongodb")(s), named("mysql-table", "etcd-cluster", "zookeeper-cluster")(s):
		return 4
	case named("*-table*")(s):
		return 2
	}
	return 1
}

// weight adds the cost of the conditions to that of the set-up, and a reserve for a Timed action.
func (s spec) weight() int {
	switch {
	case s.action.Timed && s.under(ManyLocks):
		return *cellsAtOnce
	case s.action.Timed:
		return 8 + 4*weight(s.setup)
	case len(s.conditions) == 0:
		return weight(s.setup)
	case !s.under(ManyLocks):
		return max(weight(s.setup), 2)
	case onPage("s3")(s.setup): // freeing its locks in time takes 200 writes a second, and two processors
		return 12 * weight(s.setup)
	case onPage("kubernetes")(s.setup):
		return 6 * weight(s.setup)
	case onPage("redlock")(s.setup): // each of three servers renews every lock
		return 18 * weight(s.setup)
	}
	return 3 * max(weight(s.setup), 2)
}

// runCells runs each cell that -run selects as a subtest, in a process of its own.
func runCells(t *testing.T, cells []spec, report func(*testing.T, spec, result)) {
	stalls := watchStalls(t)
	run := func(s spec, started func()) result {
		began := time.Now()
		r := runProcess(t.Name(), s, started)
		r.stall = stalls.longestSince(began)
		return r
	}
	for _, timed := range []bool{false, true} {
		schedule(t, slices.DeleteFunc(slices.Clone(cells), func(s spec) bool { return s.action.Timed != timed }), run, report)
	}
}

// schedule runs the longest cells first. Starting servers takes processor time, so only a few cells
// do that at once. A cell whose failure a stall may explain runs once more, alone.
func schedule(t *testing.T, cells []spec, run func(s spec, started func()) result, report func(*testing.T, spec, result)) {
	cells = slices.Clone(cells)
	slices.SortStableFunc(cells, func(a, b spec) int { return cmp.Compare(b.action.Takes, a.action.Takes) })
	running, starting := semaphore.NewWeighted(int64(*cellsAtOnce)), make(chan struct{}, runtime.GOMAXPROCS(0)+1)
	var all sync.WaitGroup
	for _, s := range cells {
		turn, next := context.WithCancel(t.Context())
		all.Go(func() {
			defer next()
			t.Run(s.name(), func(sub *testing.T) {
				runWithWeight := func(n int) result {
					if err := running.Acquire(sub.Context(), int64(n)); err != nil { // cellTimeout bounds the wait
						sub.Fatal(err)
					}
					defer running.Release(int64(n))
					starting <- struct{}{}
					started := sync.OnceFunc(func() { <-starting })
					defer started()
					next()
					return run(s, started)
				}
				r := runWithWeight(min(s.weight(), *cellsAtOnce))
				if first := r; first.mayRunAgain() {
					r = runWithWeight(*cellsAtOnce)
					r.firstRun = &first
				}
				report(sub, s, r)
			})
		})
		<-turn.Done()
	}
	all.Wait()
}

// result is what came of a cell.
type result struct {
	output   string
	problems []string // none if it passed
	skipped  bool
	cpu      time.Duration // with that of its servers and commands
	stall    time.Duration // the machine's longest meanwhile
	firstRun *result       // if this is the second
}

var (
	problemLine = regexp.MustCompile(`(?m)(?:` + problemMark + ` |^panic: |^fatal error: )(.*)`)
	logLine     = regexp.MustCompile(`\.go:\d+: (.*)`)
)

// runProcess runs a cell in a process of its own, so that its goroutines, connections, output and
// panics are its own. It calls started when the servers are up.
func runProcess(test string, s spec, started func()) (r result) {
	// No process may find the machine's own cluster.
	cmd := child.Self(cellEnv+"="+s.name(), "KUBECONFIG="+os.DevNull, "KUBERNETES_SERVICE_HOST=", "KUBERNETES_MASTER=")
	cmd.Args = append(cmd.Args, "-test.v", "-test.run=^"+test+"$", "-test.timeout="+cellTimeout.String(), "-under="+*onlyUnder)
	watcher := &outputWatcher{started: started}
	cmd.Stdout, cmd.Stderr = watcher, watcher
	process, err := child.Start(cmd, nil)
	if err == nil {
		err = process.Wait()
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	r.output = watcher.output.String()
	r.skipped = strings.Contains(r.output, "--- SKIP: "+test)
	for _, match := range problemLine.FindAllStringSubmatch(r.output, -1) {
		if !slices.Contains(r.problems, match[1]) {
			r.problems = append(r.problems, match[1])
		}
	}
	if err != nil && len(r.problems) == 0 {
		r.problems = []string{err.Error()}
		if logged := logLine.FindAllStringSubmatch(r.output, -1); logged != nil {
			r.problems[0] += ", after: " + logged[len(logged)-1][1]
		}
	}
	if strings.Contains(r.output, catalog.Password) {
		r.problems = append(r.problems, "the password is shown in the output")
	}
	return r
}

// outputWatcher keeps a cell's output, and calls started when it has deployedLine.
type outputWatcher struct {
	output  strings.Builder
	started func()
}

func (w *outputWatcher) Write(p []byte) (int, error) {
	from := max(0, w.output.Len()-len(deployedLine))
	w.output.Write(p)
	if strings.Contains(w.output.String()[from:], deployedLine) {
		w.started()
	}
	return len(p), nil
}

// summary returns a grid of the results, and a line for each cell that failed or ran again.
func summary(m matrix, results map[string]result) string {
	var grid, failures strings.Builder
	marks, rows := make(map[position]string), make(map[string]bool)
	counts := make(map[string]int)
	var cpu, stall time.Duration
	for _, s := range m.cells {
		r, ran := results[s.name()]
		if !ran {
			continue
		}
		if first := r.firstRun; first != nil {
			fmt.Fprintf(&failures, "RAN AGAIN %s, after a stall of %.1f s: %.300s\n", s.name(), first.stall.Seconds(), strings.Join(first.problems, "; "))
		}
		mark := "."
		switch {
		case len(r.problems) > 0:
			mark = "F"
			fmt.Fprintf(&failures, "FAIL %s: %.300s\n", s.name(), strings.Join(r.problems, "; "))
		case r.skipped:
			mark = "s"
		case len(s.exceptions) > 0:
			mark = "e"
		}
		marks[position{s.setup.Name, s.action.Operation}] += mark
		rows[s.setup.Name] = true
		counts[mark]++
		cpu, stall = cpu+r.cpu, max(stall, r.stall)
	}
	const nameWidth, width = 28, 8
	for i, operation := range operations {
		fmt.Fprintf(&grid, "%*s%s%s\n", nameWidth, "", strings.Repeat(fmt.Sprintf("%-*s", width, "|"), i), operation.name)
	}
	for _, setup := range m.setups {
		if !rows[setup.Name] {
			continue
		}
		line := fmt.Sprintf("%-*s", nameWidth, setup.Name)
		for _, operation := range operations {
			at := position{setup.Name, operation.name}
			if m.absent[at] != "" {
				marks[at] = "-"
			}
			line += fmt.Sprintf("%-*s", width, marks[at])
		}
		fmt.Fprintln(&grid, strings.TrimRight(line, " "))
	}
	return fmt.Sprintf("\n%s\n%d passed (.), %d passed with a declared exception (e), %d failed (F), %d skipped (s); - does not apply\nProcessor time: %.0f s; longest stall of the machine: %.1f s\n%s",
		&grid, counts["."], counts["e"], counts["F"], counts["s"], cpu.Seconds(), stall.Seconds(), &failures)
}
