package httpfence

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/fence"
)

// retrying is a Base that repeats each request without an answer.
type retrying struct{ http.RoundTripper }

func (b retrying) RoundTrip(r *http.Request) (*http.Response, error) {
	if response, err := b.RoundTripper.RoundTrip(r); err == nil {
		return response, nil
	}
	return b.RoundTripper.RoundTrip(r)
}

func send(ctx context.Context, base http.RoundTripper, method, url, key string) error {
	r, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return err
	}
	r.Header.Set(Header, "5")
	r.Header.Set(key, "order 1")
	response, err := (&http.Client{Transport: &Transport{Base: base}}).Do(r)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

// The server carries out the second request and hangs up. By then a later holder has come.
func TestTransport_AnswerIsLost_WriteIsSentOnceAndUnconfirmed(t *testing.T) {
	for _, c := range []struct {
		method, key string
		retries     bool
		requests    int32
		unconfirmed bool
	}{
		{"POST", "Idempotency-Key", false, 2, true},
		{"PUT", "X-Idempotency-Key", false, 2, true},
		{"DELETE", "Other", false, 2, true},
		{"POST", "Other", true, 3, true},
		{"GET", "Idempotency-Key", false, 3, false},
	} {
		var requests atomic.Int32
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get(c.key) != "order 1" {
				t.Errorf("%+v: the server got %v", c, r.Header)
			}
			switch requests.Add(1) {
			case 2:
				panic(http.ErrAbortHandler)
			case 3:
				w.WriteHeader(http.StatusPreconditionFailed)
			}
		}))
		defer s.Close()
		base := s.Client().Transport
		if c.retries {
			base = retrying{base}
		}
		must(t, send(t.Context(), base, c.method, s.URL, c.key))
		err := send(t.Context(), base, c.method, s.URL, c.key)
		if errors.Is(err, fence.ErrUnconfirmed) != c.unconfirmed || requests.Load() != c.requests {
			t.Errorf("%+v: got %v after %d requests", c, err, requests.Load())
		}
	}
}

func TestTransport_NoAnswer_IsUnconfirmedOnlyIfConnected(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "hang") {
			<-r.Context().Done()
		}
	}))
	base := s.Client().Transport
	must(t, send(t.Context(), base, "POST", s.URL, "Other")) // connects
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	err := send(ctx, base, "POST", s.URL+"/hang", "Other")
	if e, ok := errors.AsType[*url.Error](err); !ok || !e.Timeout() || !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("after a timeout: %v", err)
	}
	s.Close()
	if err := send(t.Context(), base, "POST", s.URL, "Other"); err == nil || errors.Is(err, fence.ErrUnconfirmed) {
		t.Errorf("without a server: %v", err)
	}
}
