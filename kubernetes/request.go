package kubernetes

import (
	"context"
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
	"github.com/interlock-go/lock/internal/storekit/httpconn"
)

// maxThrottled is how often a request is repeated after a 429, as in client-go.
const maxThrottled = 10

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
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < pause+httpconn.MinSilence {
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

func (c *conn) sendOnce(ctx context.Context, r *rest.Request, into runtime.Object) (http.Header, error) {
	type response struct {
		result rest.Result
		header http.Header
	}
	got, err := await.Call(ctx, func() (response, error) {
		return c.monitor.Do(ctx, func(ctx context.Context) (response, error) {
			var header http.Header
			result := r.Do(context.WithValue(withoutLogs(ctx), headerKey{}, &header))
			return response{result, header}, result.Error()
		})
	}, nil)
	if err == nil && into != nil {
		err = got.result.Into(into)
	}
	return got.header, err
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
