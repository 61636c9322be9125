package lockotel_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/locktest"
	_ "github.com/interlock-go/lock/memory"
)

// Example shows the spans of a request that takes a lock.
func Example() {
	spans := tracetest.NewSpanRecorder()
	tracer := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	observe, err := lockotel.Observe(lockotel.Options{Tracer: tracer})
	if err != nil {
		fmt.Println(err)
		return
	}
	locker, err := lock.Open(context.Background(), "memory://lockotel", observe)
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx, request := tracer.Tracer("app").Start(context.Background(), "POST /report")
	err = lock.Do(ctx, locker, "report:2026-11", func(context.Context, *lock.Handle) error { return nil })
	request.End()
	locker.Close() // waits until all events were reported
	for _, s := range spans.Ended() {
		if s.Parent().SpanID() == request.SpanContext().SpanID() {
			fmt.Println(s.Name(), "within POST /report")
		}
	}
	fmt.Println(err)
	// Output:
	// lock wait within POST /report
	// lock hold within POST /report
	// <nil>
}

func TestMetrics(t *testing.T) {
	reader := sdkmetric.NewManualReader()
	observe, err := lockotel.Observe(lockotel.Options{
		Meter: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)),
		Class: func(name string) string { class, _, _ := strings.Cut(name, ":"); return class },
	})
	if err != nil {
		t.Fatal(err)
	}
	locks := locktest.New(t, observe, lock.TTL(time.Second))
	ctx := expect.Context(t)
	take := func(name string) *lock.Handle {
		h, err := locks.Acquire(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	if err := take("job:1").Release(ctx); err != nil {
		t.Fatal(err)
	}
	lost, _ := take("job:2"), take("page:1")
	if _, err := locks.TryAcquire(ctx, "page:1"); err == nil {
		t.Fatal("a held lock was granted")
	}
	locks.Lose("job:2")
	<-lost.Context().Done()
	waits, leave := context.WithCancel(ctx)
	left := make(chan error, 1)
	go func() {
		_, err := locks.Acquire(waits, "page:1")
		left <- err
	}()
	defer func() {
		leave()
		if err := <-left; !errors.Is(err, context.Canceled) {
			t.Errorf("who waited for a held lock got %v", err)
		}
	}()

	want := []string{
		"held job 0", "held page 1", "hold.duration job lost 1", "hold.duration job ok 1",
		"losses job expired 0", "losses job max hold 0", "losses job session ended 0", "losses job taken 1",
		"losses page expired 0", "losses page max hold 0", "losses page session ended 0", "losses page taken 0",
		"renewal.failures job 0", "renewal.failures page 0",
		"wait.duration job ok 2", "wait.duration page held 1", "wait.duration page ok 1", "waiters job 0", "waiters page 1",
	}
	var have []string
	for deadline := time.Now().Add(10 * time.Second); !slices.Equal(have, want) && time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		have = read(t, reader)
	}
	if !slices.Equal(have, want) {
		t.Errorf("the metrics are\n%q, want\n%q", have, want)
	}
}

// read returns each number with its attributes, but for renewals.
func read(t *testing.T, reader *sdkmetric.ManualReader) (all []string) {
	var data metricdata.ResourceMetrics
	if err := reader.Collect(t.Context(), &data); err != nil {
		t.Fatal(err)
	}
	for _, m := range data.ScopeMetrics[0].Metrics {
		name := strings.TrimPrefix(m.Name, "interlock.")
		switch d := m.Data.(type) {
		case metricdata.Histogram[float64]:
			for _, p := range d.DataPoints {
				class, _ := p.Attributes.Value("interlock.class")
				outcome, _ := p.Attributes.Value("interlock.outcome")
				if name != "renewal.duration" {
					all = append(all, fmt.Sprint(name, " ", class.AsString(), " ", outcome.AsString(), " ", p.Count))
				}
			}
		case metricdata.Sum[int64]:
			for _, p := range d.DataPoints {
				class, _ := p.Attributes.Value("interlock.class")
				if cause, is := p.Attributes.Value("interlock.cause"); is {
					class = attribute.StringValue(class.AsString() + " " + cause.AsString())
				}
				all = append(all, fmt.Sprint(name, " ", class.AsString(), " ", p.Value))
			}
		}
	}
	slices.Sort(all)
	return all
}
