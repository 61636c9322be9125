package acceptance

import (
	"flag"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/test/internal/catalog"
)

var measureUptime = flag.Bool("uptime", false, "run TestSpreadUptime, which takes 20 minutes")

const uptimeWindow = 10 * time.Minute

// TestSpreadUptime measures for how much of the time names run beside a sick process, and how many
// restart while the list grows. The TTL is the default.
func TestSpreadUptime(t *testing.T) {
	if !*measureUptime {
		t.Skip("it needs -uptime")
	}
	// Each store has 24 processes, and all five together overload two processors.
	for _, together := range [][]string{{"etcd", "zookeeper"}, {"redis", "redlock", "postgres"}} {
		var running sync.WaitGroup // not t.Parallel, whose limit would make them take turns
		for _, store := range together {
			running.Go(func() { t.Run(store, func(t *testing.T) { testUptime(t, store) }) })
		}
		running.Wait()
	}
}

func testUptime(t *testing.T, store string) {
	oneSecond := backoff.Exponential{Min: time.Second, Max: time.Second}
	kubernetes := backoff.Exponential{Min: 10 * time.Second, Max: 5 * time.Minute}
	columns := []struct {
		name  string
		names int
		play  func(*spreadGroup) string
	}{
		{"early_crashes", 60, crashLoop(300*time.Millisecond, oneSecond)},
		{"early_crashes_kubernetes", 60, crashLoop(300*time.Millisecond, kubernetes)},
		{"late_crashes", 60, crashLoop(5*time.Second, oneSecond)},
		{"late_crashes_kubernetes", 60, crashLoop(5*time.Second, kubernetes)},
		{"bad_host", 60, (*spreadGroup).badHost},
		{"growing_list", 300, (*spreadGroup).growList},
	}
	var running sync.WaitGroup
	defer running.Wait()
	d := deploy(t, stores[store], catalog.Options{})
	url := d.FencedURL
	if store == "redlock" {
		url = catalog.WithQuery(url, "quarantine=off")
	}
	for i, c := range columns {
		running.Go(func() {
			t.Run(c.name, func(t *testing.T) {
				g := &spreadGroup{store: d, url: url}
				for n := range c.names {
					g.names = append(g.names, fmt.Sprint(c.name, "-", n))
				}
				g.openJournal(t)
				g.after("the start", func() { g.add(); g.add(); g.add() })
				cell := c.play(g)
				t.Log(cell)
				publish(t, "uptime", []string{store}, 1+i, cell)
			})
		})
	}
}

// crashLoop kills a fourth process the given time after it has opened its Locker, again and again.
func crashLoop(life time.Duration, pauses backoff.Exponential) func(*spreadGroup) string {
	return func(g *spreadGroup) string {
		began, pause, healthy := time.Now(), pauses, len(g.live)
		for end := began.Add(uptimeWindow); time.Now().Before(end); time.Sleep(min(pause.NextLimit(), time.Until(end))) {
			g.add()
			time.Sleep(life)
			sick := g.live[healthy]
			g.live = g.live[:healthy]
			g.note(processStopped, sick)
			sick.signal(syscall.SIGKILL)
		}
		return g.expectUptime(began)
	}
}

func (g *spreadGroup) badHost() string {
	began := time.Now()
	writeFile(g.t, filepath.Join(g.dir, fmt.Sprint("process-", g.started+1, ".fails")), "", 0o600)
	g.add()
	time.Sleep(uptimeWindow)
	g.live[len(g.live)-1].prints("all work fails in this process")
	return g.expectUptime(began)
}

// growList adds a name each second, and returns the number of restarts.
func (g *spreadGroup) growList() string {
	const added = 120
	before := g.judge.terms
	for n := range added {
		g.names = append(g.names, fmt.Sprint("added-", n))
		for i, m := range g.live {
			g.writeNames(m.name)
			g.live[i].names = g.names
		}
		time.Sleep(time.Second)
	}
	g.after("the last change", func() {})
	restarts := g.judge.terms - before - added
	if restarts > added { // each change may need one move, if a busy process sees it late
		g.t.Errorf("%d restarts for %d added names", restarts, added)
	}
	return strconv.Itoa(restarts)
}

func (g *spreadGroup) expectUptime(began time.Time) string {
	g.await("the journal to be judged", func() bool { return true })
	journal := readFile(g.t, string(g.journal))
	percent := func(from time.Time, d time.Duration) float64 {
		worked, err := workTime(journal, from, from.Add(d))
		must(g.t, err)
		return 100 * worked.Seconds() / d.Seconds() / float64(len(g.names))
	}
	var minutes []float64
	for d := time.Duration(0); d < uptimeWindow; d += time.Minute {
		minutes = append(minutes, percent(began.Add(d), time.Minute))
	}
	g.t.Logf("percent in each minute: %.0f", minutes)
	total := percent(began, uptimeWindow)
	if total < 95 {
		g.t.Errorf("names ran for %.1f %% of the time, want 95 %%", total)
	}
	return fmt.Sprintf("%.1f %%", total)
}

// workTime adds up the parts of a journal's terms that lie between from and to. A term ends when its
// process is stopped.
func workTime(journal string, from, to time.Time) (sum time.Duration, err error) {
	leaders, stopped := map[string]string{}, map[string]bool{}
	advance := func(now time.Time) {
		if d := min(now.Sub(from), to.Sub(from)); d > 0 {
			sum, from = sum+d*time.Duration(len(leaders)), from.Add(d)
		}
	}
	for line := range strings.Lines(journal[:strings.LastIndexByte(journal, '\n')+1]) {
		e, err := parseTermEvent(line)
		if err != nil {
			return 0, err
		}
		if e.kind != termLost { // its time is a deadline
			advance(e.at)
		}
		switch {
		case stopped[e.process]:
		case e.kind == processStopped:
			stopped[e.process] = true
			maps.DeleteFunc(leaders, func(_, process string) bool { return process == e.process })
		case e.kind == termBegan:
			leaders[e.name] = e.process
		default:
			delete(leaders, e.name)
		}
	}
	advance(to)
	return sum, nil
}

func TestWorkTime_LeavesOutGapsAndDeadProcesses(t *testing.T) {
	const journal = "begin a x 1 1\nend a x 1 20\nbegin b x 2 30\nstop b - 0 35\nbegin b y 1 36\nbegin a x 3 90\nend a x 3 120\n"
	if got, err := workTime(journal, time.UnixMicro(10), time.UnixMicro(100)); err != nil || got != 25*time.Microsecond {
		t.Errorf("got %v, %v, want 25µs", got, err)
	}
}
