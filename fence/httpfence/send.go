package httpfence

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"

	"github.com/interlock-go/lock/fence"
)

// isRead reports whether HTTP defines the method as one that changes nothing.
func isRead(method string) bool {
	switch method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	return false
}

// sendWrite sends a request that may change data. r must be a copy, whose header it may change.
func sendWrite(base http.RoundTripper, r *http.Request) (*http.Response, error) {
	// net/http sends a request again when no answer comes, if it has one of these keys. The server
	// gets the same header if its name is in lower case.
	for _, key := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, ok := r.Header[key]; ok {
			delete(r.Header, key)
			r.Header[strings.ToLower(key)] = values
		}
	}
	var connections atomic.Int32
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connections.Add(1) }}
	response, err := base.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	switch sent := connections.Load(); {
	case err != nil && sent > 0:
		return nil, &unconfirmedError{err}
	case err == nil && sent > 1 && response.StatusCode == http.StatusPreconditionFailed:
		_ = response.Body.Close()
		return nil, &unconfirmedError{errors.New("the request was sent again, and only its last copy was refused with status 412")}
	}
	return response, err
}

// unconfirmedError is a fence.ErrUnconfirmed that [net/url.Error] still recognizes as a timeout.
type unconfirmedError struct{ err error }

func (e *unconfirmedError) Error() string { return fence.ErrUnconfirmed.Error() + ": " + e.err.Error() }

func (e *unconfirmedError) Unwrap() []error { return []error{fence.ErrUnconfirmed, e.err} }

func (e *unconfirmedError) Timeout() bool {
	timeout, ok := errors.AsType[net.Error](e.err)
	return ok && timeout.Timeout()
}
