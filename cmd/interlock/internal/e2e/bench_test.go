//go:build unix

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// bench runs a short interlock bench.
func bench(t *testing.T, args ...string) (out, errOut string, code int) {
	t.Helper()
	return look(t, append([]string{"bench", "--rounds", "1", "--for", "20ms", "--callers", "4"}, args...)...)
}

// The stores stand side by side, with what each promises and what a dead holder
// costs.
func TestBench(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	out, errOut, code := bench(t, "--url", redis.URL(), "--url", fileURL(t), "--url", redis.URL()+"?fencing=counter", "--ttl", "2s")
	if code != 0 {
		t.Fatalf("exit code %d: %s%s", code, out, errOut)
	}
	t.Log("\n" + out)
	rows := make(map[string]string)
	for line := range strings.Lines(out[strings.Index(out, "p50"):]) {
		if f := strings.Fields(line); len(f) > 0 {
			rows[f[0]] = line
		}
	}
	for _, name := range []string{"redis", "redis-2", "file"} {
		if row := rows[name]; row == "" || strings.Contains(row, " - ") {
			t.Errorf("the row of %s is %q: something was not measured", name, row)
		}
	}
	for _, says := range []string{"TOKENS", "volatile", "process", "recovery", "file+token", "may be noise", redis.Addr()} {
		if !strings.Contains(out, says) {
			t.Errorf("the tables do not say %q", says)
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
	for _, says := range []string{">file<", "durable", "file+token", "Latency with a token", "may be noise", "Contention", "caller 4", "Crash recovery", "prefers-color-scheme: dark"} {
		if !strings.Contains(string(page), says) {
			t.Errorf("the page does not say %q", says)
		}
	}
	for _, not := range []string{"<script", "src=", "href=", "url(", "rgb("} {
		if strings.Contains(string(page), not) {
			t.Errorf("the page has %q", not)
		}
	}
	if charts := strings.Count(string(page), "<svg"); charts != 5 {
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
		"memory://bench", fileURL(t), redis.URL(), "redlock://" + strings.Join(nodes, ",") + "?quarantine=off&node_timeout=500ms", etcd.URL(), zk.URL(), pg.URL(),
	} {
		args = append(args, "--url", url)
	}
	out, errOut, code := bench(t, args...)
	t.Log("\n" + out)
	if code != 0 {
		t.Fatalf("exit code %d: %s", code, errOut)
	}
	_, costs, _ := strings.Cut(out, "p50")
	for _, name := range []string{"memory", "file", "redis", "redlock", "etcd", "zookeeper", "postgres"} {
		found := false
		for line := range strings.Lines(costs) {
			f := strings.Fields(line)
			if len(f) == 0 || f[0] != name || f[1] == "failed:" {
				continue
			}
			found = true
			if strings.Contains(line, " - ") && name != "memory" { // of which no other process can be a holder
				t.Errorf("the row of %s is %q: something was not measured", name, line)
			}
		}
		if !found {
			t.Errorf("there is no row for %s", name)
		}
	}
}
