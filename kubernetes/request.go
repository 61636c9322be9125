package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// minSilence is how long a request must go unanswered before its connection is replaced.
	// It is below the shortest timeout of a renewal.
	minSilence = 900 * time.Millisecond
	// maxThrottled is how often a request is repeated after a 429, as in client-go.
	maxThrottled = 10
)

// request starts a request that client-go does not repeat: it would also repeat a write
// that may have been applied.
func (c *conn) request(method, namespace string) *rest.Request {
	return c.client.Verb(method).Namespace(namespace).Resource("leases").MaxRetries(0).WarningHandler(rest.NoWarnings{})
}

// do sends a request, decodes the reply unless into is nil, and returns the server's clock.
//
// A starting API server forbids everything until it has loaded the Roles. So a refusal
// counts only if it is repeated after the server has said that it is ready.
func (c *conn) do(ctx context.Context, r *rest.Request, into runtime.Object) (time.Time, error) {
	date, err := c.send(ctx, r, into)
	if !apierrors.IsForbidden(err) && !apierrors.IsUnauthorized(err) || isQuota(err) {
		return date, err
	}
	_, ready := c.send(ctx, c.client.Get().AbsPath("/readyz").SetHeader("Accept", "*/*").MaxRetries(0), nil)
	if ready != nil && !apierrors.IsUnauthorized(ready) && !apierrors.IsNotFound(ready) {
		return date, fmt.Errorf("the API server is not ready: %v", err) // %v, so that it is no refusal
	}
	return c.send(ctx, r, into)
}

// send repeats a request that the server has throttled, if ctx allows for its Retry-After.
func (c *conn) send(ctx context.Context, r *rest.Request, into runtime.Object) (time.Time, error) {
	for attempt := 0; ; attempt++ {
		header, err := c.sendOnce(ctx, r, into)
		date, _ := http.ParseTime(header.Get("Date"))
		if !apierrors.IsTooManyRequests(err) || attempt == maxThrottled {
			return date, err
		}
		pause := retryAfter(header)
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < pause+minSilence {
			return date, err
		}
		if !backoff.Sleep(ctx, pause) {
			return date, err
		}
	}
}

func retryAfter(header http.Header) time.Duration {
	seconds, _ := strconv.ParseUint(header.Get("Retry-After"), 10, 6) // at most 63
	return time.Duration(max(seconds, 1))*time.Second + backoff.Jitter(200*time.Millisecond)
}

type headerKey struct{}

// sendOnce also asks for a new connection if the server is silent or cannot serve, and has
// served no other request meanwhile. HTTP/2 would take 45 s to find that a connection is dead.
func (c *conn) sendOnce(ctx context.Context, r *rest.Request, into runtime.Object) (header http.Header, err error) {
	before, sent := c.served.Load(), time.Now()
	result := r.Do(context.WithValue(withoutLogs(ctx), headerKey{}, &header))
	if err = result.Error(); err == nil && into != nil {
		err = result.Into(into)
	}
	switch code := statusCode(err); {
	case err == nil, code/100 == 4:
		c.served.Add(1)
	case c.served.Load() != before:
	case code/100 == 5, errors.Is(ctx.Err(), context.DeadlineExceeded) && time.Since(sent) > minSilence:
		c.replace()
	}
	return header, err
}

// RoundTrip passes the reply's header on to sendOnce.
func (c *conn) RoundTrip(r *http.Request) (response *http.Response, err error) {
	if c.mayHang {
		response, err = await.Call(r.Context(),
			func() (*http.Response, error) { return c.transport.RoundTrip(r) },
			func(late *http.Response) { _ = late.Body.Close() })
	} else {
		response, err = c.transport.RoundTrip(r)
	}
	if header, ok := r.Context().Value(headerKey{}).(*http.Header); ok && err == nil {
		*header = response.Header
	}
	return response, err
}

// withoutLogs keeps client-go from printing the errors that it also returns.
func withoutLogs(ctx context.Context) context.Context { return logr.NewContext(ctx, logr.Discard()) }
