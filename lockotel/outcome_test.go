package lockotel_test

import (
	"context"
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/locktest"
)

func TestWait_CallerLeaves_Outcome(t *testing.T) {
	for name, c := range map[string]struct {
		held, away       bool
		delay            time.Duration
		cancel, deadline time.Duration
		want             string
	}{
		"hangs up during a round trip": {delay: time.Second, cancel: 100 * time.Millisecond, deadline: time.Hour, want: "canceled"},
		"comes after its deadline":     {cancel: time.Hour, want: "canceled"},
		"hangs up behind a holder":     {held: true, cancel: time.Second, deadline: time.Hour, want: "held"},
		"hangs up during an outage":    {away: true, cancel: time.Second, deadline: time.Hour, want: "unavailable"},
		"hangs up on a silent store":   {delay: time.Hour, cancel: 10 * time.Second, deadline: time.Hour, want: "unavailable"},
		"times out on a silent store":  {delay: time.Hour, cancel: time.Hour, deadline: 100 * time.Millisecond, want: "unavailable"},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			reader, spans := sdkmetric.NewManualReader(), tracetest.NewSpanRecorder()
			observe, err := lockotel.Observe(lockotel.Options{
				Meter:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),
				Tracer: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)),
			})
			expect.OK(t, err)
			l := locktest.New(t, observe)
			if c.held {
				_, err := l.Another().Acquire(t.Context(), "n")
				expect.OK(t, err)
			}
			l.Away(c.away)
			l.Delay(c.delay)
			defer l.Delay(0)
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			defer time.AfterFunc(c.cancel, cancel).Stop()
			_, err = l.Acquire(ctx, "n")
			if got := waitOutcome(t, reader); got != c.want {
				t.Errorf("a caller that %s: outcome %q for %v, want %q", name, got, err, c.want)
			}
			if status := spans.Ended()[0].Status(); (status.Code == codes.Error) != (c.want == "unavailable") {
				t.Errorf("a caller that %s: the span's status is %v", name, status)
			}
		})
	}
}

func waitOutcome(t *testing.T, reader sdkmetric.Reader) string {
	var all metricdata.ResourceMetrics
	expect.OK(t, reader.Collect(t.Context(), &all))
	for _, m := range all.ScopeMetrics[0].Metrics {
		if h, ok := m.Data.(metricdata.Histogram[float64]); ok && m.Name == "interlock.wait.duration" {
			outcome, _ := h.DataPoints[0].Attributes.Value("interlock.outcome")
			return outcome.AsString()
		}
	}
	return ""
}
