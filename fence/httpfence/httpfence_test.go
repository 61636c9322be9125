package httpfence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/memory"
)

var must = expect.OK

// highest is a Raiser in memory.
type highest struct {
	mu     sync.Mutex
	tokens map[string]lock.Token
	err    error
}

func (h *highest) Raise(_ context.Context, resource string, token lock.Token) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return h.err
	}
	if seen := h.tokens[resource]; seen > token {
		return &fence.StaleError{Resource: resource, Presented: token, Highest: seen}
	}
	h.tokens[resource] = token
	return nil
}

func serve(t *testing.T, r Raiser) string {
	s := httptest.NewServer(Middleware(r, func(r *http.Request) string { return r.URL.Query().Get("sku") }, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, _ := Token(r.Context())
		_, _ = io.WriteString(w, token.String())
	})))
	t.Cleanup(s.Close)
	return s.URL
}

func TestMiddleware(t *testing.T) {
	r := &highest{tokens: map[string]lock.Token{}}
	url := serve(t, r)
	for _, c := range []struct {
		path    string
		header  []string
		want    int
		highest string
	}{
		{"?sku=a", []string{"5"}, 200, ""},
		{"?sku=a", []string{"5"}, 200, ""},
		{"?sku=a", []string{"4"}, 412, "5"},
		{"?sku=b", []string{"4"}, 200, ""},
		{"?sku=a", nil, 428, ""},
		{"", nil, 200, ""},
		{"?sku=a", []string{"0"}, 400, ""},
		{"?sku=a", []string{"-1"}, 400, ""},
		{"?sku=a", []string{"6x"}, 400, ""},
		{"?sku=a", []string{""}, 400, ""},
		{"?sku=a", []string{"6", "7"}, 400, ""},
		{"?sku=a", []string{"9223372036854775808"}, 400, ""},
		{"?sku=a", []string{"9223372036854775807"}, 200, ""},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+c.path, nil)
		must(t, err)
		for _, v := range c.header {
			req.Header.Add(Header, v)
		}
		res, err := http.DefaultClient.Do(req)
		must(t, err)
		_ = res.Body.Close()
		if res.StatusCode != c.want || res.Header.Get(HighestHeader) != c.highest {
			t.Errorf("%s with %q: %d, highest %q; want %d, %q", c.path, c.header, res.StatusCode, res.Header.Get(HighestHeader), c.want, c.highest)
		}
	}
	stale := &fence.StaleError{Resource: "a", Presented: 5}
	secret := errors.New("a secret of the database's")
	for _, c := range []struct {
		err  error
		want int
		text string
	}{
		{secret, 503, "cannot check the fencing token\n"},
		{fence.ErrStale, 412, "stale fencing token\n"}, // as Raiser says
		{fmt.Errorf("%w: %w", fence.ErrStale, secret), 412, "stale fencing token\n"},
		{fmt.Errorf("%w: %w", secret, stale), 412, stale.Error() + "\n"},
	} {
		r.err = c.err
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"?sku=a", nil)
		must(t, err)
		req.Header.Set(Header, "5")
		res, err := http.DefaultClient.Do(req)
		must(t, err)
		text, err := io.ReadAll(res.Body)
		must(t, err)
		_ = res.Body.Close()
		if res.StatusCode != c.want || string(text) != c.text {
			t.Errorf("a Raiser that says %q: %d, %q; want %d, %q", c.err, res.StatusCode, text, c.want, c.text)
		}
	}
}

func TestTransport(t *testing.T) {
	url := serve(t, &highest{tokens: map[string]lock.Token{}})
	l, err := memory.New(t.Context(), memory.NewStore())
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	client := &http.Client{Transport: &Transport{}}
	get := func(ctx context.Context, path string) (int, string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+path, nil)
		must(t, err)
		res, err := client.Do(req)
		if err != nil {
			return 0, "", err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		return res.StatusCode, string(text), err
	}
	h, err := l.Acquire(expect.Context(t), "a", lock.WithToken())
	must(t, err)
	token, _ := h.Token()
	if code, text, err := get(h.Context(), "?sku=a"); err != nil || code != 200 || text != token.String() {
		t.Errorf("under the lock: %d, %q, %v; want the token %d", code, text, err, token)
	}
	if code, _, err := get(t.Context(), "?sku=a"); err != nil || code != 428 {
		t.Errorf("under no lock: %d, %v", code, err)
	}
	ctx := context.WithoutCancel(h.Context())
	must(t, h.Release(t.Context()))
	if _, _, err := get(ctx, "?sku=a"); !errors.Is(err, lock.ErrReleased) {
		t.Errorf("after the lock: %v", err)
	}
}

func TestTransport_CartWithSeveralTokens_DoesNotGuess(t *testing.T) {
	url := serve(t, &highest{tokens: map[string]lock.Token{}})
	l, err := memory.New(t.Context(), memory.NewStore())
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	get := func(ctx context.Context, header ...string) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"?sku=a", nil)
		must(t, err)
		req.Header[Header] = header
		res, err := (&http.Client{Transport: &Transport{}}).Do(req)
		if err != nil {
			return err
		}
		return res.Body.Close()
	}
	must(t, lock.DoAll(expect.Context(t), l, []string{"a", "b"}, func(ctx context.Context, hs lock.Handles) error {
		if err := get(ctx); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("got %v, want ErrInvalid", err)
		}
		token, _ := hs[0].Token()
		must(t, get(ctx, token.String()))
		must(t, get(hs[0].Context()))
		return lock.DoAll(ctx, l, []string{"inner"}, func(ctx context.Context, _ lock.Handles) error { return get(ctx) }, lock.WithToken())
	}, lock.WithToken()))
}
