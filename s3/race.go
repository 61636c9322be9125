package s3

import (
	"cmp"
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
	// racers is how many writes a race has. Each may cost a second on SeaweedFS.
	racers = 4
	// raceTimeout allows for those seconds. Each repetition of a race gets that much more.
	raceTimeout = 5 * time.Second
	// maxRaceRetries is how often a race that proves nothing is repeated.
	maxRaceRetries = 5
)

// racedConditions has each condition twice, since a server may pass one race by chance.
var racedConditions = []string{"If-Match", "If-None-Match", "If-Match", "If-None-Match"}

var (
	errNoWinner        = fmt.Errorf("%w: none of several simultaneous test writes was confirmed", lock.ErrUnavailable)
	errNoOverlap       = fmt.Errorf("%w: the test writes could not be sent simultaneously", lock.ErrUnavailable)
	errRivalsThrottled = fmt.Errorf("%w: the server throttles simultaneous test writes", lock.ErrUnavailable)

	errSerialClient = errors.New(`the S3 client sends one request at a time, so it cannot test that conditional writes are atomic: ` +
		`allow it more connections, or run "interlock doctor"`)
)

// checkAtomic refuses a server that checks a condition first and stores the object later. It sends
// writes with the same condition at once, and two of them must never be applied.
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

// race returns nil if the server has applied one write and rejected its rivals, and ErrUnsupported
// if it has applied several. Any other error says why the race proves nothing.
func (b *bucket) race(ctx context.Context, condition string, timeout time.Duration) error {
	err := b.raceOnce(ctx, condition, timeout)
	if errors.Is(err, errRivalsThrottled) && backoff.Sleep(ctx, writeInterval) {
		if err = b.raceOnce(ctx, condition, timeout); errors.Is(err, errRivalsThrottled) {
			return nil // that is how this server rejects them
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
	var applied, confirmed, overlapped, throttled, unknown int
	var failure error
	for _, w := range writes {
		if w.err == nil || w.data == stored.Data {
			applied++
		}
		switch {
		case w.err == nil:
			confirmed++
		case isThrottled(w.err):
			throttled++
		case !isConflict(w.err) && w.arrived:
			unknown++
		}
		if w.err != nil && !isConflict(w.err) {
			failure = w.err
		} else if w.arrived {
			overlapped++
		}
	}
	switch {
	case applied > 1:
		return fmt.Errorf("%w: the server's conditional writes are not atomic: it applied %d of %d simultaneous writes with the same %s, "+
			"so two processes could hold one lock: upgrade it (SeaweedFS to 4.18 or newer), or use another store", lock.ErrUnsupported, applied, racers, condition)
	case p.err != nil:
		return p.err
	case confirmed == 0:
		return cmp.Or(b.classifyOpenError(failure, "PutObject"), errNoWinner)
	case overlapped > 1 && unknown < racers/2:
		return nil
	case throttled == racers-1:
		return errRivalsThrottled
	}
	return cmp.Or(b.classifyOpenError(failure, "PutObject"), errNoOverlap)
}

// putTogether sends each write once, so that every reply belongs to the race.
func (b *bucket) putTogether(ctx context.Context, key, version string, timeout time.Duration) []racer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	writes, start := make([]racer, racers), newBarrier()
	var wg sync.WaitGroup
	for i := range writes {
		wg.Go(func() {
			c := probeChange(key, version)
			_, err := await.Call(ctx, func() (object, error) { return b.putObject(ctx, c, start.holdBody(i)) }, nil)
			writes[i] = racer{data: c.Data, arrived: start.arrived[i].Load(), err: err}
		})
	}
	wg.Wait()
	return writes
}
