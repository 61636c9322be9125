package s3

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// racers is how many writes a race has. On SeaweedFS each loser adds a second or more.
	racers = 2
	// raceTimeout limits a race's writes. Each repetition gets that much more.
	raceTimeout = 5 * time.Second
	// maxRaceRetries is how often a race that proves nothing is repeated.
	maxRaceRetries = 6
)

// racedConditions has each condition several times, since a server may pass one race by chance.
var racedConditions = slices.Repeat([]string{"If-Match", "If-None-Match"}, 4)

var (
	errNoWinner       = fmt.Errorf("%w: neither of two simultaneous test writes was confirmed", lock.ErrUnavailable)
	errNoOverlap      = fmt.Errorf("%w: the test writes could not be sent simultaneously", lock.ErrUnavailable)
	errRivalThrottled = fmt.Errorf("%w: the server throttles simultaneous test writes", lock.ErrUnavailable)

	errSerialClient = errors.New(`the S3 client sends one request at a time, so it cannot test that conditional writes are atomic: ` +
		`allow it more connections, or run "interlock doctor"`)
)

// checkAtomic refuses a server that checks a condition first and stores the object later. It sends
// pairs of writes with the same condition, of which only one may be applied.
func (b *bucket) checkAtomic(ctx context.Context) error {
	// The races get a bucket of their own, so that b keeps neither their connections nor their times.
	client := b.client.Options()
	if b.conn != nil {
		transport := b.conn.transport.Load().Clone()
		defer transport.CloseIdleConnections()
		client.HTTPClient = clientFunc(transport.RoundTrip)
	}
	racing := newBucket(client, b.options)
	racing.bareETags.Store(b.bareETags.Load())
	racing.reached.Store(true)

	errs := make([]error, len(racedConditions))
	var wg sync.WaitGroup
	for i, condition := range racedConditions {
		wg.Go(func() { errs[i] = racing.race(ctx, condition, raceTimeout) })
	}
	wg.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, lock.ErrUnsupported) }); i >= 0 {
		return errs[i]
	}
	for i, err := range errs { // one at a time, since the server or the client may limit connections
		for retries := 0; err != nil; retries++ {
			isFinal := retries == maxRaceRetries || retries > 0 && !errors.Is(err, lock.ErrUnavailable)
			if isFinal || !backoff.Sleep(ctx, time.Duration(retries)*openPause+backoff.Jitter(openPause)) {
				return err
			}
			previous := err
			err = racing.race(ctx, racedConditions[i], time.Duration(retries+2)*raceTimeout)
			if b.conn == nil && retries > 0 && errors.Is(err, errNoOverlap) && errors.Is(previous, errNoOverlap) {
				return errSerialClient
			}
		}
	}
	return nil
}

// racer is one write of a race.
type racer struct {
	data    string
	arrived bool // at the barrier, in time
	err     error
}

// race returns nil if the server has applied one write and rejected its rival, and ErrUnsupported
// if it has applied both. Any other error says why the race proves nothing.
func (b *bucket) race(ctx context.Context, condition string, timeout time.Duration) error {
	err := b.raceOnce(ctx, condition, timeout)
	if errors.Is(err, errRivalThrottled) && backoff.Sleep(ctx, writeInterval) {
		if err = b.raceOnce(ctx, condition, timeout); errors.Is(err, errRivalThrottled) {
			return nil // that is how this server rejects a rival
		}
	}
	return err
}

func (b *bucket) raceOnce(ctx context.Context, condition string, timeout time.Duration) error {
	p := &probe{bucket: b, key: b.probeKey(), exists: true}
	defer p.cleanUp(ctx)
	var version string
	if condition == "If-Match" {
		version = p.create(ctx)
	}
	if p.err != nil {
		return p.err
	}
	writes := b.putTogether(ctx, p.key, version, timeout)
	if !slices.ContainsFunc(writes, func(w racer) bool { return !isThrottled(w.err) }) && backoff.Sleep(ctx, writeInterval) {
		writes = b.putTogether(ctx, p.key, version, timeout)
	}
	stored := p.get(ctx) // shows a write whose confirmation was lost
	var applied, confirmed int
	var failure error
	for _, w := range writes {
		if w.err == nil || w.data == stored.Data {
			applied++
		}
		if w.err == nil {
			confirmed++
		} else if !isConflict(w.err) {
			failure = w.err
		}
	}
	switch {
	case applied > 1:
		return fmt.Errorf("%w: the server's conditional writes are not atomic: it applied two simultaneous writes with the same %s, "+
			"so two processes could hold one lock: upgrade it (SeaweedFS to 4.18 or newer), or use another store", lock.ErrUnsupported, condition)
	case p.err != nil:
		return p.err
	case confirmed == 1 && isThrottled(failure):
		return errRivalThrottled
	case failure != nil:
		return b.classifyOpenError(failure, "PutObject")
	case confirmed == 0:
		return errNoWinner
	case slices.ContainsFunc(writes, func(w racer) bool { return !w.arrived }):
		return errNoOverlap
	}
	return nil
}

// putTogether sends each write once, so that every reply belongs to the race.
func (b *bucket) putTogether(ctx context.Context, key, version string, timeout time.Duration) []racer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	writes, start := make([]racer, racers), newBarrier(timeout/20)
	var wg sync.WaitGroup
	for i := range writes {
		wg.Go(func() {
			c := probeChange(key, version)
			_, err := await.Call(ctx, func() (object, error) { return b.putObject(ctx, c, start.holdBody(i)) }, nil)
			// A server may reject a write by its headers, if it is receiving a rival.
			arrived := start.arrived[i].Load() || isConflict(err) && !start.isOpen()
			writes[i] = racer{data: c.Data, arrived: arrived, err: err}
		})
	}
	wg.Wait()
	return writes
}
