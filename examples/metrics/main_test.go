package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

//go:embed dashboard.json
var dashboardFile []byte

// panel has the fields of a dashboard's panel that the tests need.
type panel struct {
	Title       string
	FieldConfig struct{ Defaults struct{ Unit string } }
	Targets     []struct{ Expr, LegendFormat string }
}

func panels(t *testing.T) []panel {
	t.Helper()
	var dashboard struct{ Panels []panel }
	if err := json.Unmarshal(dashboardFile, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("dashboard.json has %d panels, error %v", len(dashboard.Panels), err)
	}
	return dashboard.Panels
}

// start has the service run until the test ends, and returns its address.
func start(t *testing.T, url string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context())) // that ends before the cleanup
	ended := make(chan error, 1)
	go func() { ended <- serve(ctx, l, url) }()
	t.Cleanup(func() {
		early := len(ended) > 0
		cancel()
		if err := <-ended; early {
			t.Errorf("the service ended by itself: %v", err)
		}
	})
	return l.Addr().String()
}

func get(t *testing.T, url string) string {
	t.Helper()
	client := http.Client{Timeout: time.Minute}
	res, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v\n%s", url, res.Status, err, text)
	}
	return string(text)
}

// TestDashboard checks that each query of the dashboard matches a series, with the metric
// and all labels that the query and its legend name.
func TestDashboard(t *testing.T) {
	word := regexp.MustCompile(`\b(interlock_\w+|le)\b`)
	var queries [][]string
	for _, p := range panels(t) {
		for _, q := range p.Targets {
			queries = append(queries, word.FindAllString(q.Expr+q.LegendFormat, -1))
		}
	}
	addr := start(t, "memory://metrics-test?ttl=300ms")
	var metrics string
	for deadline := time.Now().Add(2 * time.Minute); len(queries) > 0 && time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		metrics = get(t, "http://"+addr+"/metrics")
		queries = slices.DeleteFunc(queries, func(names []string) bool {
			for series := range strings.Lines(metrics) {
				words := word.FindAllString(series, -1)
				if series[0] != '#' && !slices.ContainsFunc(names, func(n string) bool { return !slices.Contains(words, n) }) {
					return true
				}
			}
			return false
		})
	}
	for _, names := range queries {
		t.Errorf("for two minutes no series had all of %q", names)
	}
	if t.Failed() {
		t.Log(metrics)
	}
}
