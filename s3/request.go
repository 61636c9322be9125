package s3

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	maxRequests = 16 // at a time, and as many renewals

	maxAttempts       = 4
	maxDeniedAttempts = 5 // about 0.3 s: a server that starts may know its users before their policies

	// writeInterval is the time in which some servers, such as Cloudflare R2, allow one write to an object.
	writeInterval = time.Second
	// throttledRenewalPause is short, so that a renewal gets the next write before any waiter.
	throttledRenewalPause = 100 * time.Millisecond
	// openPause is the first pause before Open repeats a step.
	openPause = 300 * time.Millisecond
)

// longerSecret is the remedy if strict FIPS mode refuses to sign: the HMAC's key is "AWS4" and the secret.
const longerSecret = "use a secret key of at least 10 characters"

// send makes a request, with retries. It returns when ctx ends, even if the
// user's client or a credential process hangs.
func (b *bucket) send[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	return b.retry(ctx, lease.IsRenewal(ctx), func() (T, error) {
		return await.Call(ctx, func() (_ T, err error) {
			defer errclass.RecoverFIPS(&err, longerSecret)
			return b.monitor.Do(ctx, request)
		}, nil)
	})
}

// retry repeats a request after the errors that Amazon documents as part of normal operation.
func (b *bucket) retry[T any](ctx context.Context, renewal bool, request func() (T, error)) (result T, err error) {
	semaphore, pause := b.requests, backoff.Exponential{Min: 25 * time.Millisecond, Max: time.Second}
	if renewal {
		semaphore = b.renewals
	}
	select {
	case semaphore <- struct{}{}:
		defer func() { <-semaphore }()
	case <-ctx.Done():
		return result, ctx.Err()
	}
	for attempt, began := 1, time.Now(); ; attempt++ {
		result, err = request()
		if isStaleToken(err) || isDenied(err) && b.hasExpiredCredentials(ctx) {
			b.refreshCredentials()
		}
		if !mayRepeat(err, attempt, time.Since(began)) {
			return result, err
		}
		if renewal && isThrottled(err) {
			pause.Max = throttledRenewalPause
		}
		if !backoff.Sleep(ctx, pause.Next()) {
			return result, fmt.Errorf("%w: %w", lock.ErrUnavailable, err) // a denial is not proved yet
		}
	}
}

func mayRepeat(err error, attempts int, elapsed time.Duration) bool {
	switch {
	case isThrottled(err):
		return elapsed < 2*writeInterval
	case isDenied(err):
		return attempts < maxDeniedAttempts
	}
	return isRetryable(err) && attempts < maxAttempts
}

// sendAtOpen is send for the requests of Open, which no engine repeats. It also repeats one that
// gets no reply or an unknown error, for about 3 s, and a refused one once. Its error has a class.
func (b *bucket) sendAtOpen[T any](ctx context.Context, action string, request func(context.Context) (T, error)) (T, error) {
	for attempt := 0; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, connectTimeout<<attempt)
		result, err := b.send(limited, request)
		cancel()
		err = b.classifyOpenError(err, action)
		isDown := dialer.IsDialError(err) && !b.reached.Load() // a wrong address fails at once
		again := errors.Is(err, lock.ErrUnavailable) && !isDown || attempt == 0 && statusOf(err) != 0
		if !again || attempt == maxAttempts-1 || !backoff.Sleep(ctx, openPause<<attempt) {
			return result, err
		}
	}
}

// hasExpiredCredentials reports that the SDK signs with expired credentials. After its provider
// has failed once, it does so for 60 to 90 s before it asks again.
func (b *bucket) hasExpiredCredentials(ctx context.Context) bool {
	cache, ok := b.client.Options().Credentials.(*aws.CredentialsCache)
	if !ok {
		return false
	}
	cached, err := cache.Retrieve(ctx)
	return err == nil && cached.Expired()
}

// refreshCredentials makes the SDK ask its provider again, although it thinks the credentials valid.
func (b *bucket) refreshCredentials() {
	if cache, ok := b.client.Options().Credentials.(interface{ Invalidate() }); ok {
		cache.Invalidate()
	}
}
