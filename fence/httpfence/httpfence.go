// Package httpfence carries fencing tokens over HTTP, so that a server can refuse a client
// that has lost its lock. Package [fence] explains the terms.
//
// On the client, [Transport] adds the token to each request whose ctx comes from a lock,
// such as the ctx that [lock.FencedLocker.Do] passes to its function:
//
//	client := &http.Client{Transport: &httpfence.Transport{}}
//
// On the server, [Middleware] answers 412 if it has seen a greater token for the resource:
//
//	raise := func(ctx context.Context, resource string, token lock.Token) error {
//		return fence.Postgres.Raise(ctx, db, resource, token)
//	}
//	resource := func(r *http.Request) string { return r.URL.Path }
//	handler = httpfence.Middleware(httpfence.RaiserFunc(raise), resource, handler)
//
// That check alone is not enough, because a later holder can arrive while the handler runs.
// The handler must get the token with [Token], and check it again with each write. The
// [guide] shows how to fence a write.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/fencing.md
package httpfence

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/base/fencewrite"
)

// Header is the header with the token, in decimal. A refusal has the highest token that the
// server has seen in HighestHeader.
const (
	Header        = "Fencing-Token"
	HighestHeader = "Fencing-Token-Highest"
)

// Transport is an [http.RoundTripper] that adds the token of a [lock.Handle] to requests
// with the Handle's Context. It adds none to requests with another Context, or with
// the header already set. If the lock has no token or is lost, the request fails.
//
// Under DoAll or Handles.Join with several tokens, the request fails with lock.ErrInvalid: set [Header] to
// the token of the lock that guards it. Under nested locks, the token is that of the innermost, and
// proves nothing about what the others guard: give such a request the other Handle's Context.
//
// A request with a token is sent once, even if it has an Idempotency-Key, unless its method is GET,
// HEAD, OPTIONS or TRACE. If no answer comes, the error matches [fence.ErrUnconfirmed]. So it does if
// Base repeats the request and gets the status 412, since the first copy may have been carried out.
type Transport struct {
	Base http.RoundTripper // nil: http.DefaultTransport
}

// RoundTrip implements [http.RoundTripper].
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	h, underLock := lock.FromContext(r.Context())
	hasToken := r.Header.Get(Header) != ""
	if !underLock && !hasToken {
		return base.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	if !hasToken {
		token, err := tokenOf(r.Context(), h)
		if err != nil {
			if r.Body != nil {
				_ = r.Body.Close()
			}
			return nil, err
		}
		r.Header.Set(Header, token.String())
	}
	if isRead(r.Method) {
		return base.RoundTrip(r)
	}
	return sendWrite(base, r)
}

func tokenOf(ctx context.Context, h *lock.Handle) (lock.Token, error) {
	if err := h.Err(); err != nil {
		return 0, err
	}
	token, ok := h.Token()
	if !ok {
		return 0, fmt.Errorf("request under lock %q: %w; acquire it with lock.WithToken", h.Name(), lock.ErrNoToken)
	}
	if several, _ := ctx.Value(fencewrite.SeveralTokensKey{}).(bool); several {
		return 0, fmt.Errorf("request under lock %q and others: %w: set the header %s to the token of the lock that guards it", h.Name(), lock.ErrInvalid, Header)
	}
	return token, nil
}

// Raiser keeps the highest token of each resource. For one in a database, call
// [fence.SQL.Raise] in a [RaiserFunc].
type Raiser interface {
	// Raise returns [fence.ErrStale] if it has seen a greater token.
	Raise(ctx context.Context, resource string, token lock.Token) error
}

// RaiserFunc is a function that implements Raiser.
type RaiserFunc func(ctx context.Context, resource string, token lock.Token) error

// Raise calls f.
func (f RaiserFunc) Raise(ctx context.Context, resource string, token lock.Token) error {
	return f(ctx, resource, token)
}

type key struct{}

// Token returns the token of a request that Middleware has accepted. The handler must
// compare it again with each write, since a newer holder may come while it runs.
func Token(ctx context.Context) (lock.Token, bool) {
	t, ok := ctx.Value(key{}).(lock.Token)
	return t, ok
}

// Middleware raises the token of a request's resource before it calls next. The function
// resource returns the resource's name; for "" the request passes without a check.
//
// A request without a token gets the status 428 (Precondition Required), a malformed
// token 400, and a stale one 412 (Precondition Failed) with HighestHeader. If r fails
// otherwise, the status is 503.
func Middleware(r Raiser, resource func(*http.Request) string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		name := resource(req)
		if name == "" {
			next.ServeHTTP(w, req)
			return
		}
		values := req.Header.Values(Header)
		if len(values) == 0 {
			http.Error(w, "missing "+Header+" header", http.StatusPreconditionRequired)
			return
		}
		n, err := strconv.ParseUint(values[0], 10, 63)
		if err != nil || n == 0 || len(values) > 1 {
			http.Error(w, Header+" header must be a single positive integer", http.StatusBadRequest)
			return
		}
		token := lock.Token(n)
		var stale *fence.StaleError
		switch err := r.Raise(req.Context(), name, token); {
		case errors.As(err, &stale):
			if stale.Highest > 0 {
				w.Header().Set(HighestHeader, stale.Highest.String())
			}
			http.Error(w, stale.Error(), http.StatusPreconditionFailed)
		case errors.Is(err, fence.ErrStale):
			http.Error(w, fence.ErrStale.Error(), http.StatusPreconditionFailed)
		case errors.Is(err, lock.ErrInvalid):
			http.Error(w, "invalid resource name", http.StatusBadRequest)
		case err != nil:
			http.Error(w, "cannot check the fencing token", http.StatusServiceUnavailable)
		default:
			next.ServeHTTP(w, req.WithContext(context.WithValue(req.Context(), key{}, token)))
		}
	})
}
