package lockotel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// readTimeout limits the reads of one collection. Prometheus waits 10 s for a scrape by default.
const readTimeout = 3 * time.Second

// ObserveJobs exports the gauge interlock.job.last_success for the jobs of package once that
// have these names. Its value is the latest scheduled time that succeeded, in Unix seconds, or
// 0 if none has. Its attributes are interlock.backend and interlock.name. Of o, only Meter is used.
//
// Each collection reads the records from the store, so every process reports the same values,
// whichever ran the job. A record that cannot be read within 3 s is left out, and the error goes
// to [otel.Handle]. Unregister the result before you close l.
//
// The error is lock.ErrUnsupported if the store keeps no records, and lock.ErrInvalid for a bad name.
func ObserveJobs(o Options, l lock.Locker, names ...string) (metric.Registration, error) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if err := checkJobs(l, names); err != nil {
		return nil, fmt.Errorf("lockotel: %w", err)
	}
	if o.Meter == nil {
		o.Meter = otel.GetMeterProvider()
	}
	meter := o.Meter.Meter(scope)
	gauge, err := meter.Float64ObservableGauge("interlock.job.last_success", metric.WithUnit("s"),
		metric.WithDescription("The latest scheduled time of a job that succeeded, as Unix time."))
	if err != nil {
		return nil, fmt.Errorf("lockotel: %w", err)
	}
	return meter.RegisterCallback(func(ctx context.Context, observer metric.Observer) error {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		times, errs := make([]time.Time, len(names)), make([]error, len(names))
		var reads sync.WaitGroup
		for i, name := range names {
			reads.Go(func() { times[i], errs[i] = once.Last(ctx, l, name) })
		}
		reads.Wait()
		backend := attribute.String("interlock.backend", l.Guarantees().Backend) // final only once the store has answered
		for i, name := range names {
			if errs[i] != nil {
				// After a callback's error, a periodic reader exports none of the program's metrics.
				otel.Handle(fmt.Errorf("lockotel: %w", errs[i]))
				continue
			}
			seconds := float64(max(times[i].UnixMilli(), 0)) / 1000
			observer.ObserveFloat64(gauge, seconds, metric.WithAttributes(backend, attribute.String("interlock.name", name)))
		}
		return nil
	}, gauge)
}

// checkJobs finds the mistakes that once.Last reports without a request.
func checkJobs(l lock.Locker, names []string) error {
	if len(names) == 0 {
		return fmt.Errorf("%w: no names of jobs", lock.ErrInvalid)
	}
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	for _, name := range names {
		if _, err := once.Last(canceled, l, name); errors.Is(err, lock.ErrInvalid) || errors.Is(err, lock.ErrUnsupported) {
			return err
		}
	}
	return nil
}
