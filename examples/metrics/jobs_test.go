package main

import (
	"net/http/httptest"
	"os"
	"regexp"
	"testing"

	registry "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/locktest"
)

// The rule in docs/jobs.md must use the names that Prometheus sees.
func TestAlertRule_MatchesSeries(t *testing.T) {
	page, err := os.ReadFile("../../docs/jobs.md")
	selectors := regexp.MustCompile(`(interlock_\w+)\{(.*?)\}`).FindAllStringSubmatch(string(page), -1)
	if len(selectors) == 0 {
		t.Fatalf("found no rule: %v", err)
	}
	metrics := registry.NewRegistry()
	exporter, err := prometheus.New(prometheus.WithRegisterer(metrics))
	if err != nil {
		t.Fatal(err)
	}
	o := lockotel.Options{Meter: metric.NewMeterProvider(metric.WithReader(exporter))}
	if _, err := lockotel.ObserveJobs(o, locktest.New(t), "nightly"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	defer server.Close()
	text := get(t, server.URL)
	for _, s := range selectors {
		if !regexp.MustCompile(`(?m)^` + s[1] + `\{.*` + s[2] + `.*\} 0$`).MatchString(text) {
			t.Errorf("no series %s in\n%s", s[0], text)
		}
	}
}
