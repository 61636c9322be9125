package s3

import (
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Conditions that a mock may ignore.
const (
	ifNoneMatch    = "If-None-Match"
	ifMatch        = "If-Match"
	ifMatchMissing = "If-Match without an object"
	ifMatchDelete  = "If-Match on DELETE"
)

// mock is the bucket shop, with the replies that Amazon documents.
type mock struct {
	*httptest.Server
	ignores []string
	ahead   atomic.Int64 // of its clock, as a Duration
	fault   atomic.Pointer[fault]

	mu      sync.Mutex
	objects map[string]mockObject
}

// A fault reports whether it has answered the request.
type fault func(http.ResponseWriter, *http.Request) bool

type mockObject struct {
	body, etag, keepUntil string
	modified              time.Time
}

const mockPageSize = 3

func newMock(t *testing.T, ignores ...string) *mock {
	m := &mock{ignores: ignores, objects: make(map[string]mockObject)}
	m.Server = httptest.NewUnstartedServer(m)
	t.Cleanup(m.Close)
	return m
}

func startMock(t *testing.T, ignores ...string) *mock {
	m := newMock(t, ignores...)
	m.Start()
	return m
}

func (m *mock) url() string { return "s3://key:S3CR3T@shop/locks?endpoint=" + m.URL }

func (m *mock) setFault(f fault) { m.fault.Store(&f) }

// failNext answers the next n requests with this method, or all if n is negative.
func (m *mock) failNext(n int64, method string, status int, code string) {
	var seen atomic.Int64
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != method || n >= 0 && seen.Add(1) > n {
			return false
		}
		reject(w, status, code)
		return true
	})
}

func reject(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	if code != "" {
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
}

func (m *mock) names() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.objects))
}

// records is names without the verdict of Open's race.
func (m *mock) records() []string {
	return slices.DeleteFunc(m.names(), func(name string) bool { return strings.Contains(name, "!~atomic-") })
}

func (m *mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f := m.fault.Load(); f == nil || !(*f)(w, r) {
		m.serve(w, r)
	}
}

func (m *mock) serve(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now().Add(time.Duration(m.ahead.Load())).UTC()
	w.Header().Set("Date", now.Format(http.TimeFormat))
	name, isObject := strings.CutPrefix(r.URL.Path, "/shop/")
	o, exists := m.objects[name]
	enforces := func(condition string) bool { return !slices.Contains(m.ignores, condition) }
	match := r.Header.Get("If-Match")
	if r.Method == http.MethodDelete && !enforces(ifMatchDelete) {
		match = ""
	}
	switch {
	case r.URL.Query().Has("list-type"):
		m.list(w, r)
	case !isObject:
		reject(w, http.StatusNotFound, "NoSuchBucket")
	case !exists && (r.Method == http.MethodGet || match != "" && enforces(ifMatchMissing)):
		reject(w, http.StatusNotFound, "NoSuchKey")
	case exists && (match != "" && match != o.etag && enforces(ifMatch) || r.Header.Get("If-None-Match") != "" && enforces(ifNoneMatch)):
		reject(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case r.Method == http.MethodGet:
		w.Header().Set("ETag", o.etag)
		w.Header().Set("X-Amz-Meta-Keep-Until", o.keepUntil)
		io.WriteString(w, o.body)
	case r.Method == http.MethodPut:
		o = mockObject{string(body), fmt.Sprintf(`"%.16x"`, sha256.Sum256(body)), r.Header.Get("X-Amz-Meta-Keep-Until"), now}
		m.objects[name] = o
		w.Header().Set("ETag", o.etag)
	default:
		delete(m.objects, name)
		w.WriteHeader(http.StatusNoContent)
	}
}

func (m *mock) list(w http.ResponseWriter, r *http.Request) {
	io.WriteString(w, "<ListBucketResult>")
	listed, last := 0, r.URL.Query().Get("continuation-token")
	for _, name := range slices.Sorted(maps.Keys(m.objects)) {
		if name <= last || !strings.HasPrefix(name, r.URL.Query().Get("prefix")) {
			continue
		}
		if listed == mockPageSize {
			fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", escapeXML(last))
			break
		}
		o := m.objects[name]
		fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>", escapeXML(name), len(o.body), o.modified.Format(time.RFC3339))
		listed, last = listed+1, name
	}
	io.WriteString(w, "</ListBucketResult>")
}

func escapeXML(s string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(s))
	return b.String()
}

func openStore(t *testing.T, url string) (*store, lock.Locker) {
	t.Helper()
	s, err := lock.OpenBackend(expect.Context(t), url)
	expect.OK(t, err)
	l, err := lock.New(s)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return s.(*store), l
}

func takeAndRelease(t *testing.T, l lock.Locker, name string) {
	t.Helper()
	h, err := l.TryAcquire(expect.Context(t), name)
	expect.OK(t, err)
	expect.OK(t, h.Release(expect.Context(t)))
}

func wantError(t *testing.T, err, class error, says string) {
	t.Helper()
	if !errors.Is(err, class) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "S3CR3T") {
		t.Errorf("got %v\nwant %v, with %q and no secret", err, class, says)
	}
}
