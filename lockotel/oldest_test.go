package lockotel_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/locktest"
)

func oldestAge(t *testing.T, reader *sdkmetric.ManualReader) time.Duration {
	t.Helper()
	synctest.Wait()
	var data metricdata.ResourceMetrics
	expect.OK(t, reader.Collect(t.Context(), &data))
	for _, m := range data.ScopeMetrics[0].Metrics {
		if gauge, ok := m.Data.(metricdata.Gauge[float64]); ok && m.Name == "interlock.hold.oldest_age" {
			return time.Duration(gauge.DataPoints[0].Value * float64(time.Second))
		}
	}
	t.Fatal("no gauge")
	return 0
}

func TestOldestAge_HoldsBeginAndEnd_FollowsTheOldestButALeader(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		reader := sdkmetric.NewManualReader()
		observe, err := lockotel.Observe(lockotel.Options{Meter: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))})
		expect.OK(t, err)
		locks := locktest.New(t, observe)
		go func() {
			_ = leader.Run(t.Context(), locks, "leader", func(ctx context.Context, _ leader.Term) error { <-ctx.Done(); return nil })
		}()
		time.Sleep(time.Hour)
		var readers lock.Handles
		for range 3 {
			h, err := locks.Acquire(t.Context(), "page", lock.Shared())
			expect.OK(t, err)
			readers = append(readers, h)
			time.Sleep(time.Minute)
		}
		for _, step := range []struct {
			release int
			want    time.Duration
		}{{1, 3 * time.Minute}, {0, time.Minute}, {2, 0}} {
			expect.OK(t, readers[step.release].Release(t.Context()))
			if got := oldestAge(t, reader); got != step.want {
				t.Errorf("after the release of reader %d: %v, want %v", step.release, got, step.want)
			}
		}
	})
}
