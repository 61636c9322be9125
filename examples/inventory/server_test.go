package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/locktest"
)

// stalled is a Repository without stock, whose Load waits for ctx if the SKU begins with "hot".
type stalled struct{ Repository }

func (stalled) Load(ctx context.Context, _ map[string]lock.Token, _ string, skus []string) (map[string]Totals, error) {
	if strings.HasPrefix(skus[0], "hot") {
		<-ctx.Done()
	}
	return nil, ErrUnknownSKU
}

func stalledServer(t *testing.T, maxWait string) http.Handler {
	t.Setenv("LOCK_URL", "memory://"+rand.Text())
	t.Setenv("MAX_WAIT", maxWait)
	service := shop{}.instance(t)
	service.repo = stalled{}
	return routes(service)
}

func reserve(ctx context.Context, server http.Handler, sku string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	server.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/reserve/"+sku+"/1/order", http.NoBody))
	return w
}

func postCart(ctx context.Context, server http.Handler, form string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/reserve/order", strings.NewReader(form))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	server.ServeHTTP(w, r)
	return w
}

// wantOneRefused sends n orders at once, spread over some SKUs, and checks the first answer.
func wantOneRefused(t *testing.T, server http.Handler, n, skus int, reason string) (hangUp func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	answers := make(chan *httptest.ResponseRecorder, n)
	var buyers sync.WaitGroup
	for i := range n {
		buyers.Go(func() { answers <- reserve(ctx, server, fmt.Sprint("hot-", i%skus)) })
	}
	w := <-answers
	retryLater := w.Code == http.StatusServiceUnavailable && w.Header().Get("Retry-After") == "1"
	if !retryLater || !strings.Contains(w.Body.String(), reason) {
		t.Errorf("got %d, %v, %q; want 503, Retry-After and %q", w.Code, w.Header(), w.Body, reason)
	}
	return func() {
		cancel()
		buyers.Wait()
	}
}

func wantAdmitted(t *testing.T, server http.Handler) {
	t.Helper()
	if w := reserve(t.Context(), server, "other"); w.Code != http.StatusNotFound {
		t.Errorf("an order for an unknown SKU got %d, %q; want 404", w.Code, w.Body)
	}
}

func TestServe_NoTurn_AsksToRetry(t *testing.T) {
	hangUp := wantOneRefused(t, stalledServer(t, "100ms"), 2, 1, "100ms")
	hangUp()
}

func TestServe_CrowdForOneSKU_LeavesRoomForOthers(t *testing.T) {
	server := stalledServer(t, "50s")
	hangUp := wantOneRefused(t, server, maxRequestsPerSKU+1, 1, errBusy.Error())
	wantAdmitted(t, server)
	if w := postCart(t.Context(), server, "desk=1&hot-0=1"); !strings.Contains(w.Body.String(), errBusy.Error()) {
		t.Errorf("a cart with the hot SKU got %d, %q; want %v", w.Code, w.Body, errBusy)
	}
	hangUp()
}

func TestServe_TooManyRequests_RefusesUntilTheyEnd(t *testing.T) {
	server := stalledServer(t, "50s")
	hangUp := wantOneRefused(t, server, maxRequests+1, maxRequests, errBusy.Error())
	hangUp()
	wantAdmitted(t, server)
}

func TestServe_Outage_IsNotReadyUntilItEnds(t *testing.T) {
	locks := locktest.New(t)
	service := &Service{stock: locks.Fenced(), repo: withLamps(1)}
	for _, away := range []bool{false, true, false} {
		locks.Away(away)
		w := httptest.NewRecorder()
		routes(service).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/ready", http.NoBody))
		if want := map[bool]int{false: http.StatusOK, true: http.StatusServiceUnavailable}[away]; w.Code != want {
			t.Errorf("got %d, %q; want %d", w.Code, w.Body, want)
		}
	}
}

func TestServe_InvalidCart_IsRefused(t *testing.T) {
	server := stalledServer(t, "50s")
	var tooMany strings.Builder
	for i := range maxCartSKUs + 1 {
		fmt.Fprintf(&tooMany, "sku%d=1&", i)
	}
	for _, form := range []string{"", "lamp", "lamp=2&lamp=-1", "lamp=1&%=1", `{"lamp": 1}`, tooMany.String(), strings.Repeat("a=1&", maxBodyBytes)} {
		if w := postCart(t.Context(), server, form); w.Code != http.StatusBadRequest {
			t.Errorf("%.20q got %d, %q; want 400", form, w.Code, w.Body)
		}
	}
}

// A holder that is refused as stale often learns of its loss too.
func TestHTTPStatus_StaleAndLost_InvitesARetry(t *testing.T) {
	if got := httpStatus(errors.Join(lock.ErrLost, fence.ErrStale)); got != http.StatusServiceUnavailable {
		t.Errorf("got %d, want 503", got)
	}
}
