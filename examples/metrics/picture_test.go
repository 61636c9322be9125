//go:build picture

package main

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-analyze/charts"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

const scrapeEach = 5 * time.Second

// TestPicture draws docs/pictures/dashboard.png. The service runs for four minutes on a
// Redis that stops twice. Prometheus, which must be on PATH, scrapes it, and the lines
// are its answers to the dashboard's queries.
//
//	go test -tags picture -run Picture ./metrics
func TestPicture(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	prometheus := startPrometheus(t, start(t, redis.URL()+"?ttl=20s"))
	began := time.Now()
	pause := func(d time.Duration) {
		if err := redis.Pause(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(d)
		if err := redis.Resume(); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(60 * time.Second)
	breakLock(t, redis.URL(), "backup:0")
	time.Sleep(30 * time.Second)
	pause(12 * time.Second) // renewals fail
	time.Sleep(48 * time.Second)
	pause(40 * time.Second) // the TTL passes
	time.Sleep(50 * time.Second)
	draw(t, prometheus, began, time.Now())
}

func breakLock(t *testing.T, url, name string) {
	t.Helper()
	locker, err := lock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer locker.Close()
	entries, err := lock.Inspect(t.Context(), locker, name)
	if err != nil || len(entries) == 0 {
		t.Fatalf("%s: %d entries, %v", name, len(entries), err)
	}
	if err := lock.Break(t.Context(), locker, entries[0]); err != nil {
		t.Fatal(err)
	}
}

// startPrometheus returns the URL of a Prometheus that scrapes addr until the test ends.
func startPrometheus(t *testing.T, addr string) string {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf("scrape_configs: [{job_name: locks, scrape_interval: %v, static_configs: [{targets: [%q]}]}]\n", scrapeEach, addr)
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	const at = "127.0.0.1:9465"
	cmd := exec.Command("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+at)
	cmd.Dir = dir
	server, err := child.Start(cmd, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		server.Kill()
		if t.Failed() {
			t.Log(server.Output())
		}
	})
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		res, err := http.Get("http://" + at + "/-/ready")
		if err == nil {
			res.Body.Close()
			if res.StatusCode == http.StatusOK {
				return "http://" + at
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("Prometheus was not ready within a minute: %v", err)
		}
	}
}

// draw sends the queries that Grafana would, and draws a chart for each panel.
func draw(t *testing.T, prometheus string, from, to time.Time) {
	t.Helper()
	const width, height = 560, 230
	all := panels(t)
	steps := int(to.Sub(from)/scrapeEach) + 1
	labels := make([]string, steps)
	for i := range labels {
		at := time.Duration(i) * scrapeEach
		labels[i] = fmt.Sprintf("%d:%02d", int(at.Minutes()), int(at.Seconds())%60)
	}
	page := charts.NewPainter(charts.PainterOptions{OutputFormat: charts.ChartOutputPNG, Width: 2 * width, Height: (len(all) + 1) / 2 * height})
	for i, p := range all {
		names, values := ask(t, prometheus, p.Targets[0].Expr, from, steps)
		unit := map[string]string{"s": " s"}[p.FieldConfig.Defaults.Unit]
		o := charts.NewLineChartOptionWithData(values)
		o.Padding = charts.NewBoxEqual(12)
		o.Title = charts.TitleOption{Text: p.Title, FontStyle: charts.FontStyle{FontSize: 11}}
		o.Legend = charts.LegendOption{SeriesNames: names, Offset: charts.OffsetRight, FontStyle: charts.FontStyle{FontSize: 9}}
		o.XAxis.Labels, o.XAxis.LabelCount = labels, 8 // every half minute
		o.YAxis = []charts.YAxisOption{{Min: new(0.0)}}
		o.ValueFormatter = func(v float64) string { return strconv.FormatFloat(v, 'g', 3, 64) + unit }
		o.Symbol.Shape = charts.SymbolNone
		x, y := i%2*width, i/2*height
		if err := page.Child(charts.PainterBoxOption(charts.NewBox(x, y, x+width, y+height))).LineChart(o); err != nil {
			t.Fatal(err)
		}
	}
	png, err := page.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("../../docs/pictures/dashboard.png", png, 0o644); err != nil {
		t.Fatal(err)
	}
}

// ask returns the lines of a query, and their names.
func ask(t *testing.T, prometheus, expr string, from time.Time, steps int) (names []string, values [][]float64) {
	t.Helper()
	rate := 4 * scrapeEach // as Grafana has it
	text := get(t, prometheus+"/api/v1/query_range?"+url.Values{
		"query": {strings.ReplaceAll(expr, "$__rate_interval", rate.String())}, "step": {scrapeEach.String()},
		"start": {strconv.FormatInt(from.Unix(), 10)}, "end": {strconv.FormatInt(from.Add(time.Duration(steps-1)*scrapeEach).Unix(), 10)},
	}.Encode())
	var answer struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Values [][2]json.RawMessage // seconds, and a number as a string
			}
		}
	}
	if err := json.Unmarshal([]byte(text), &answer); err != nil || len(answer.Data.Result) == 0 {
		t.Fatalf("%s: %v\n%s", expr, err, text)
	}
	for _, series := range answer.Data.Result {
		line := make([]float64, steps)
		for i := range line {
			line[i] = charts.GetNullValue()
		}
		for _, v := range series.Values {
			at, _ := strconv.ParseFloat(string(v[0]), 64)
			n, _ := strconv.ParseFloat(strings.Trim(string(v[1]), `"`), 64)
			if !math.IsNaN(n) { // as it is where nothing happened
				line[(int64(at)-from.Unix())/int64(scrapeEach.Seconds())] = n
			}
		}
		for _, name := range series.Metric { // the only label
			names = append(names, name)
		}
		values = append(values, line)
	}
	return names, values
}
