//go:build unix

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// bench runs a short interlock bench.
func bench(t *testing.T, args ...string) (out, errOut string, code int) {
	t.Helper()
	return look(t, append([]string{"bench", "--rounds", "1", "--for", "20ms", "--callers", "4"}, args...)...)
}

// checkRows takes patterns for whole lines, in which a space stands for any number of them.
func checkRows(t *testing.T, out string, rows ...string) {
	t.Helper()
	for _, row := range rows {
		pattern := strings.NewReplacer(" ", " +", "FIGURE", `[≈*]?\d\S*`).Replace(row)
		if !regexp.MustCompile(`(?m)^ *` + pattern + `$`).MatchString(out) {
			t.Errorf("the table has no row %q:\n%s", row, out)
		}
	}
}

// checkMeasured fails if a row has an empty cell, unless it has the label except.
func checkMeasured(t *testing.T, out, except string) {
	t.Helper()
	for _, row := range regexp.MustCompile(`(?m)^.* -( .*)?$`).FindAllString(out, -1) {
		if !strings.Contains(row, except) {
			t.Errorf("something was not measured: %s", row)
		}
	}
}

// The stores stand side by side, with what each promises and what a dead holder
// costs.
func TestBench(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	out, errOut, code := bench(t, "--url", redis.URL(), "--url", fileURL(t), "--url", redis.URL()+"?fencing=counter&ttl=45s", "--ttl", "2s")
	if code != 0 {
		t.Fatalf("exit code %d: %s%s", code, out, errOut)
	}
	t.Log("\n" + out)
	checkRows(t, out,
		`DECLARED GUARANTEES redis file redis-2`,
		`Store redis file redis`,
		`Suits correctness no( opt-in){2}`,
		`Frozen holder's lock ends after TTL never after TTL`,
		`Hand-off( FIGURE){3}\n with tokens -( FIGURE){2}`,
		`Recovery( FIGURE){3}`,
		`measured at a TTL of 2s 2s 2s`,
		`grows with the TTL yes no yes`,
		`Configured TTL 30s 30s 45s`)
	checkMeasured(t, out, "with tokens")
	for _, says := range []string{"fencing: volatile", "fencing=counter", "may be noise", redis.Addr()} {
		if !strings.Contains(out, says) {
			t.Errorf("the tables do not say %q", says)
		}
	}
}

func TestBench_RedlockEntryWithCounter_HasNoEmptyCell(t *testing.T) {
	var nodes []string
	for range 3 {
		nodes = append(nodes, testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr())
	}
	config, path := filepath.Join(t.TempDir(), "locks.yaml"), filepath.Join(t.TempDir(), "report.html")
	url := "redlock://" + strings.Join(nodes, ",") + "?quarantine=off&fencing=counter&token_base=1000&node_timeout=2s"
	expect.OK(t, os.WriteFile(config, []byte("lockers:\n  stock:\n    url: "+url+"\n    purpose: correctness\n    fencing: volatile\n"), 0o600))
	out, errOut, code := bench(t, "--config", config, "--html", path)
	if code != 0 {
		t.Fatalf("exit code %d: %s%s", code, out, errOut)
	}
	checkRows(t, out, `DECLARED GUARANTEES stock`, `Fencing tokens volatile`, `Acquire and release, p50 FIGURE\n with tokens FIGURE`,
		`Longest wait FIGURE`, `Recovery FIGURE`, `stock at `+strings.Join(nodes, ", "))
	page, err := os.ReadFile(path)
	expect.OK(t, err)
	both := strings.ReplaceAll(out+string(page), "declares, and are not measured", "") // a note, not a cell
	for part, want := range map[string]int{"not measured": 0, "(tokens)": 0, "leave that parameter out": 0, "second Locker": 2} {
		if got := strings.Count(both, part); got != want {
			t.Errorf("the text and the page have %q %d times, want %d", part, got, want)
		}
	}
}

// The page needs nothing from elsewhere, and scripts get numbers. Without a terminal
// nobody is told of progress.
func TestBenchPage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report.html")
	out, errOut, code := bench(t, "--url", fileURL(t), "--url", "memory://page", "--html", path, "--json")
	if code != 0 || errOut != "" {
		t.Fatalf("exit code %d: %s", code, errOut)
	}
	var numbers struct {
		Stores []struct {
			Name string
			P50  float64 `json:"p50_seconds"`
		}
	}
	if err := json.Unmarshal([]byte(out), &numbers); err != nil || len(numbers.Stores) != 2 || numbers.Stores[0].Name != "file" || numbers.Stores[0].P50 <= 0 {
		t.Errorf("%v\n%s", err, out)
	}
	if tie := `"within_spread":[{"column":"p50","a":"file","b":"file+token"}`; !strings.Contains(out, tie) {
		t.Errorf("one round ranks nothing, but the JSON lacks %s:\n%s", tie, out)
	}
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, says := range []string{">file<", "durable", "file&#43;token", "with tokens", "may be noise", "Contention", "caller 4", "Crash recovery", "prefers-color-scheme: dark"} {
		if !strings.Contains(string(page), says) {
			t.Errorf("the page does not say %q", says)
		}
	}
	for _, not := range []string{"<script", "src=", "href=", "url(", "rgb("} {
		if strings.Contains(string(page), not) {
			t.Errorf("the page has %q", not)
		}
	}
	if charts := strings.Count(string(page), `class="card chart"`); charts != 5 {
		t.Errorf("%d charts, want latency, throughput, recovery and a timeline for each store", charts)
	}
}

// All backends stand side by side.
func TestBenchOfAll_Long(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	var nodes []string
	for range 3 {
		nodes = append(nodes, testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).Addr())
	}
	etcd := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
	zk := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	pg := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	var args []string
	for _, url := range []string{
		"memory://bench", fileURL(t), redis.URL() + "?fencing=counter", "redlock://" + strings.Join(nodes, ",") + "?fencing=counter&quarantine=off&node_timeout=500ms", etcd.URL(), zk.URL(), pg.URL(),
	} {
		args = append(args, "--url", url)
	}
	out, errOut, code := bench(t, args...)
	t.Log("\n" + out)
	if code != 0 {
		t.Fatalf("exit code %d: %s", code, errOut)
	}
	checkMeasured(t, out, "Recovery")
	checkRows(t, out, `Hand-off( FIGURE){6}`)
	checkRows(t, out,
		`Store memory file redis redlock etcd zookeeper`,
		`Recovery -( FIGURE){5}`, // no other process can hold a lock in memory
		`Store postgres`,
		`Lock ends with connection yes`,
		`Recovery FIGURE`)
}

func TestBench_EqualURLs_AreMeasuredOnce(t *testing.T) {
	args := []string{"memory://a", "memory://a", "memory://b"}
	out, _, _ := bench(t, args...)
	checkRows(t, out, `DECLARED GUARANTEES memory memory-3`, `memory-2 has the same URL as memory.*`)

	out, _, _ = bench(t, append(args, "--json")...)
	var report struct {
		Stores []struct {
			Name string
			Rate float64 `json:"one_name_per_second"`
		}
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil || len(report.Stores) != 3 {
		t.Fatalf("want a result for each URL: %v\n%s", err, out)
	}
	if first, second := report.Stores[0], report.Stores[1]; second.Name != "memory-2" || second.Rate != first.Rate {
		t.Errorf("got %+v after %+v", second, first)
	}
	if tie := `{"column":"p50","a":"memory-2","b":"memory-3"}`; !strings.Contains(out, tie) {
		t.Errorf("the JSON lacks %s:\n%s", tie, out)
	}
}
