package lockotel_test

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/once"
)

// stalling never answers for the job "stalled".
type stalling struct{ *memstore.Store }

func (s stalling) ReadRecord(ctx context.Context, name string) (int64, error) {
	if name == "stalled" {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return s.Store.ReadRecord(ctx, name)
}

type withoutRecords struct{ *memstore.Store }

func (s withoutRecords) Traits() driver.Traits {
	traits := s.Store.Traits()
	traits.Records = false
	return traits
}

func lockerOn(t *testing.T, store driver.Store) lock.Locker {
	t.Helper()
	l, err := lock.New(store)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func TestObserveJobs_RunElsewhere(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		store, reader := memstore.New(), sdkmetric.NewManualReader()
		o := lockotel.Options{Meter: sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))}
		registration, err := lockotel.ObserveJobs(o, lockerOn(t, stalling{store}), "stalled", "report", "new")
		if err != nil {
			t.Fatal(err)
		}
		expect := func(want map[string]float64) {
			t.Helper()
			var data metricdata.ResourceMetrics
			began := time.Now()
			if err := reader.Collect(t.Context(), &data); err != nil || time.Since(began) > 3*time.Second {
				t.Fatalf("the collection took %v, with the error %v", time.Since(began), err)
			}
			got := map[string]float64{}
			for _, scope := range data.ScopeMetrics {
				for _, p := range scope.Metrics[0].Data.(metricdata.Gauge[float64]).DataPoints {
					name, _ := p.Attributes.Value("interlock.name")
					got[name.AsString()] = p.Value
				}
			}
			if !maps.Equal(got, want) {
				t.Errorf("the gauge has %v, want %v", got, want)
			}
		}
		expect(map[string]float64{"report": 0, "new": 0})
		err = once.Do(t.Context(), lockerOn(t, store), "report", time.UnixMilli(1_700_000_000_500), func(context.Context, once.Run) error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		expect(map[string]float64{"report": 1_700_000_000.5, "new": 0})
		if err := registration.Unregister(); err != nil {
			t.Fatal(err)
		}
		expect(nil)
	})
}

func TestObserveJobs_Mistakes(t *testing.T) {
	l := lockerOn(t, memstore.New())
	for _, c := range []struct {
		locker lock.Locker
		names  []string
		want   error
	}{
		{l, nil, lock.ErrInvalid},
		{l, []string{"report", ""}, lock.ErrInvalid},
		{nil, []string{"report"}, lock.ErrInvalid},
		{lockerOn(t, withoutRecords{memstore.New()}), []string{"report"}, lock.ErrUnsupported},
	} {
		if _, err := lockotel.ObserveJobs(lockotel.Options{}, c.locker, c.names...); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", c.names, err, c.want)
		}
	}
}
