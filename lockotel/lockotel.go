// Package lockotel reports a Locker's work to OpenTelemetry: a span for each wait and
// each hold, and metrics.
//
//	observe, err := lockotel.Observe(lockotel.Options{})
//	if err != nil {
//		return err
//	}
//	locker, err := lock.Open(ctx, os.Getenv("LOCK_URL"), observe)
//
// # Metrics
//
//	interlock.waiters           up-down counter  callers that are waiting in Acquire or TryAcquire
//	interlock.wait.duration     histogram, s     from the call of Acquire to its end, by outcome
//	interlock.held              up-down counter  locks that are held
//	interlock.hold.oldest_age   gauge, s         how long the oldest of them has been held, leaders' locks aside
//	interlock.hold.duration     histogram, s     from the grant to the release or the loss, by outcome
//	interlock.losses            counter          locks that were lost, by cause
//	interlock.renewal.duration  histogram, s     from the request to the answer or the failure
//	interlock.renewal.failures  counter          renewals that the store did not confirm
//
// Metrics do not carry the lock's name, since there may be millions of names. Set
// Options.Class to group the names into a few classes instead. The attributes are
// interlock.backend and interlock.class, and where the list says so:
//
//   - interlock.outcome, which is "ok", "held", "lost", "unavailable", "canceled" or
//     "error";
//   - interlock.cause, which is "expired", "taken", "session ended" or "max hold".
//
// A wait that its caller cancels is "held" if another has the lock, "unavailable" if the store has
// failed or has been silent for 3 s, and "canceled" otherwise.
//
// [ObserveJobs] adds a gauge with the last success of scheduled jobs.
//
// The [guide] says what to watch, and links to an example with Prometheus and Grafana.
//
// # Spans
//
// "lock wait" and "lock hold" are children of the span in Acquire's ctx. They have the
// lock's name, and its token if there is one. A hold's span is reported when the hold has
// ended.
//
// If you instrument the store's client too, as with redisotel, its spans are children of the
// caller's span. Background renewals, and batches that serve several callers, begin their own traces.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/production.md#what-to-watch
package lockotel

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/engine/fault"
)

const scope = "github.com/interlock-go/lock/lockotel"

// Options has the settings of Observe and ObserveJobs. The zero value uses the global providers.
type Options struct {
	Tracer trace.TracerProvider // if nil, the global one
	Meter  metric.MeterProvider // if nil, the global one

	// Class returns the attribute interlock.class for a lock's name, such as the part
	// before the first colon. There should be only a few classes. If Class is nil there
	// is no such attribute.
	Class func(name string) string
}

// observer has the instruments.
type observer struct {
	class                func(string) string
	tracer               trace.Tracer
	waits, holds, renews metric.Float64Histogram
	waiters, held        metric.Int64UpDownCounter
	losses, failures     metric.Int64Counter
	ages                 holdAges
	begun                sync.Map // the attribute sets for which begin has run
}

// Observe returns an option for lock.Open, lock.New and the New functions of the stores. The
// error comes from the MeterProvider.
func Observe(o Options) (lock.SetupOption, error) {
	if o.Tracer == nil {
		o.Tracer = otel.GetTracerProvider()
	}
	if o.Meter == nil {
		o.Meter = otel.GetMeterProvider()
	}
	meter := o.Meter.Meter(scope)
	ob := &observer{class: o.Class, tracer: o.Tracer.Tracer(scope)}
	ob.ages.classes = make(map[attribute.Distinct]*classHolds)
	var errs [8]error
	histogram := func(name, what string) (metric.Float64Histogram, error) {
		return meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(what),
			metric.WithExplicitBucketBoundaries(0.001, 0.01, 0.05, 0.1, 0.25, 0.5, 1, 2, 5, 10, 20, 30, 60, 120, 300, 900, 3600))
	}
	ob.waits, errs[0] = histogram("interlock.wait.duration", "How long callers waited for a lock.")
	ob.holds, errs[1] = histogram("interlock.hold.duration", "How long locks were held.")
	ob.renews, errs[2] = histogram("interlock.renewal.duration", "How long the store took to answer a renewal.")
	ob.held, errs[3] = meter.Int64UpDownCounter("interlock.held", metric.WithUnit("{lock}"), metric.WithDescription("Locks that are held now."))
	ob.waiters, errs[4] = meter.Int64UpDownCounter("interlock.waiters", metric.WithUnit("{caller}"), metric.WithDescription("Callers currently waiting for a lock."))
	ob.losses, errs[5] = meter.Int64Counter("interlock.losses", metric.WithUnit("{lock}"), metric.WithDescription("Locks lost while held."))
	ob.failures, errs[6] = meter.Int64Counter("interlock.renewal.failures", metric.WithUnit("{renewal}"), metric.WithDescription("Renewals that the store did not confirm."))
	_, errs[7] = meter.Float64ObservableGauge("interlock.hold.oldest_age", metric.WithUnit("s"),
		metric.WithDescription("How long the oldest lock has been held, other than a leader's."), metric.WithFloat64Callback(ob.ages.observe))
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("lockotel: %w", err)
	}
	return lock.Observe(ob.observe), nil
}

func (ob *observer) observe(ctx context.Context, e lock.Event) {
	all := []attribute.KeyValue{attribute.String("interlock.backend", e.Backend)}
	if ob.class != nil {
		all = append(all, attribute.String("interlock.class", ob.class(e.Name)))
	}
	set := attribute.NewSet(all...)
	lockIs, ended := metric.WithAttributeSet(set), metric.WithAttributes(attribute.String("interlock.outcome", outcomeOf(e)))
	switch e.Kind {
	case lock.EventCall:
		ob.waiters.Add(ctx, 1, lockIs)
	case lock.EventWait:
		ob.waiters.Add(ctx, -1, lockIs)
		ob.waits.Record(ctx, e.Took.Seconds(), lockIs, ended)
		ob.span(ctx, "lock wait", e)
		if e.Err == nil {
			ob.held.Add(ctx, 1, lockIs)
			ob.ages.add(e, set, 1)
			ob.begin(ctx, set)
		}
	case lock.EventHold:
		ob.holds.Record(ctx, e.Took.Seconds(), lockIs, ended)
		ob.span(ctx, "lock hold", e)
		ob.held.Add(ctx, -1, lockIs)
		ob.ages.add(e, set, -1)
	case lock.EventRenew:
		ob.renews.Record(ctx, e.Took.Seconds(), lockIs)
		if e.Err != nil {
			ob.failures.Add(ctx, 1, lockIs)
		}
	case lock.EventLost:
		if lost, is := errors.AsType[*lock.LostError](e.Err); is {
			ob.losses.Add(ctx, 1, lockIs, causes[lost.Cause])
		}
	default: // there are no metrics for releases
	}
}

// begin sets the counters of losses and failures to 0. Prometheus notices only an
// increase from a value that it has read before, so without the 0 it would miss the first
// loss.
func (ob *observer) begin(ctx context.Context, of attribute.Set) {
	if _, begun := ob.begun.LoadOrStore(of.Equivalent(), true); begun {
		return
	}
	lockIs := metric.WithAttributeSet(of)
	ob.failures.Add(ctx, 0, lockIs)
	for _, cause := range causes {
		ob.losses.Add(ctx, 0, lockIs, cause)
	}
}

func causeIs(cause string) metric.MeasurementOption {
	return metric.WithAttributes(attribute.String("interlock.cause", cause))
}

var causes = map[lock.LossCause]metric.MeasurementOption{
	lock.CauseExpired: causeIs("expired"), lock.CauseTaken: causeIs("taken"),
	lock.CauseSessionEnded: causeIs("session ended"), lock.CauseMaxHold: causeIs("max hold"),
}

func outcomeOf(e lock.Event) string {
	switch err := e.Err; {
	case err == nil:
		return "ok"
	case e.Kind == lock.EventWait && leftBeforeReply(e):
		return "canceled"
	case errors.Is(err, lock.ErrLost):
		return "lost"
	case errors.Is(err, lock.ErrHeld):
		return "held"
	case errors.Is(err, lock.ErrUnavailable):
		return "unavailable"
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return "canceled"
	}
	return "error"
}

// A store that has not answered counts as unavailable if a caller cancels after minCanceledWait, or
// if its deadline passes after minDeadlineWait. An earlier deadline was used up before the call.
const (
	minCanceledWait = 3 * time.Second
	minDeadlineWait = 10 * time.Millisecond
)

// leftBeforeReply reports whether a wait ended without a sign of an outage. Its error matches
// lock.ErrUnavailable all the same.
func leftBeforeReply(e lock.Event) bool {
	return errors.Is(e.Err, fault.ErrNoAnswer) &&
		(errors.Is(e.Err, context.Canceled) && e.Took < minCanceledWait || errors.Is(e.Err, context.DeadlineExceeded) && e.Took < minDeadlineWait)
}

// span records a wait or a hold that has just ended.
func (ob *observer) span(ctx context.Context, name string, e lock.Event) {
	now := time.Now()
	_, span := ob.tracer.Start(ctx, name, trace.WithTimestamp(now.Add(-e.Took)), trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(
		attribute.String("interlock.backend", e.Backend), attribute.String("interlock.name", e.Name), attribute.String("interlock.outcome", outcomeOf(e)),
	))
	if e.Token > 0 {
		span.SetAttributes(attribute.Int64("interlock.token", int64(e.Token)))
	}
	if e.Err != nil && !errors.Is(e.Err, lock.ErrHeld) && outcomeOf(e) != "canceled" { // neither is a fault
		span.SetStatus(codes.Error, e.Err.Error())
	}
	span.End(trace.WithTimestamp(now))
}
