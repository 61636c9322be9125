package kubernetes

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/connhint"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	tokenInFile = "tokenFile: token"
	fixedToken  = "token: first"
)

func (m *mockServer) requireToken(token string) {
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		wrong := r.Header.Get("Authorization") != "Bearer "+token
		if wrong {
			replyError(w, apierrors.NewUnauthorized("Unauthorized"))
		}
		return wrong
	})
}

// The server serves one request at a time, and throttles the client's first and fourth.
func TestOpen_Throttled(t *testing.T) {
	expect.Slow(t)
	t.Parallel()
	m := startMock(t)
	var requests, running, notBefore atomic.Int64
	m.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
		if running.Add(1) > 1 || time.Now().UnixNano() < notBefore.Load() {
			t.Error("a request came beside another, or before its Retry-After")
		}
		defer running.Add(-1)
		if n := requests.Add(1); n != 1 && n != 4 {
			return false
		}
		notBefore.Store(time.Now().Add(3 * time.Second).UnixNano())
		w.Header().Set("Retry-After", "3")
		http.Error(w, "Too many requests, please try again later.", http.StatusTooManyRequests)
		return true
	})
	openURL(t, m.url(t, fixedToken))
}

func TestOpen_FirstAddressFails(t *testing.T) {
	expect.Slow(t)
	if runtime.GOOS != "linux" {
		t.Skip("needs a second loopback address")
	}
	t.Parallel()
	m := startMock(t)
	broken := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		replyError(w, apierrors.NewServiceUnavailable("no etcd"))
	}))
	defer broken.Close()
	dns.Set("example.com", "127.0.0.2", "127.0.0.3")
	for _, mode := range []faultproxy.Mode{faultproxy.Pass, faultproxy.Blackhole} {
		port := testserver.NeedPort(t)
		first, err := faultproxy.Listen("127.0.0.2:"+port, broken.Listener.Addr().String())
		must(t, err)
		t.Cleanup(first.Close)
		first.SetMode(mode)
		second, err := faultproxy.Listen("127.0.0.3:"+port, m.Listener.Addr().String())
		must(t, err)
		t.Cleanup(second.Close)
		openURL(t, m.url(t, fixedToken)+"&server=https://example.com:"+port)
	}
}

func TestOpen_KubeconfigAsksForPool_UsesOneConnection(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	url := m.url(t, fixedToken)
	kubeconfig, err := os.ReadFile(filepath.Join(m.dir, "kubeconfig"))
	must(t, err)
	m.write(t, "kubeconfig", strings.Replace(string(kubeconfig), "server:", "min-connection-pool-size: 100, server:", 1))
	var first atomic.Pointer[string]
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if first.CompareAndSwap(nil, new(r.RemoteAddr)); *first.Load() != r.RemoteAddr {
			t.Errorf("%s %s came over another connection", r.Method, r.URL.Path)
		}
		return false
	})
	openURL(t, url)
}

func TestOpen_InPod(t *testing.T) {
	m := startMock(t)
	m.requireToken("first")
	defer func(before func() (*rest.Config, error)) { podConfig = before }(podConfig)
	host := m.URL
	podConfig = func() (*rest.Config, error) {
		return &rest.Config{Host: host, BearerTokenFile: filepath.Join(m.dir, "token"), TLSClientConfig: rest.TLSClientConfig{CAFile: filepath.Join(m.dir, "ca")}}, nil
	}
	openURL(t, "kubernetes://shop")
	_, err := lock.Open(bounded(t), "kubernetes://shop?kubeconfig="+m.write(t, "empty", ""))
	wantError(t, err, lock.ErrInvalid, "names no cluster")

	host = "https://127.0.0.1:1"
	openURL(t, "kubernetes://shop?server="+m.URL)
	plain := httptest.NewServer(m)
	defer plain.Close()
	_, err = lock.Open(bounded(t), "kubernetes://shop?server="+plain.URL)
	wantError(t, err, lock.ErrRefused, "credentials") // the token is not sent without TLS
}

func TestOpen_TransportHangs(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	client := newGroupClient(t, &rest.Config{Host: "https://127.0.0.1:1", Transport: hangingTransport{bounded(t)}}, "coordination.k8s.io")
	began := time.Now()
	_, err := New(ctx, client, Options{Namespace: "shop"})
	if wantError(t, err, lock.ErrUnavailable, "deadline"); time.Since(began) > 30*time.Second {
		t.Errorf("New took %v", time.Since(began))
	}
}

type hangingTransport struct{ until context.Context }

func (h hangingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	<-h.until.Done()
	return nil, h.until.Err()
}

func TestRenew_TokenFileRotated(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	l := openURL(t, m.url(t, tokenInFile))
	h, err := l.Acquire(bounded(t), "job")
	must(t, err)
	m.requireToken("second")
	_, err = l.TryAcquire(bounded(t), "other")
	wantError(t, err, lock.ErrUnavailable, "credentials")
	m.write(t, "token", "second")
	must(t, h.Confirm(bounded(t)))
}

func TestTryAcquire_ErrorClasses(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	l := openURL(t, m.url(t, fixedToken))
	forbidden := func(why string) *apierrors.StatusError {
		return apierrors.NewForbidden(leaseResource, "job", errors.New(why))
	}
	for answer, class := range map[*apierrors.StatusError]error{
		apierrors.NewUnauthorized("Unauthorized"):                               lock.ErrRefused,
		forbidden(`User "app" cannot get resource "leases"`):                    lock.ErrRefused,
		forbidden("exceeded quota: leases"):                                     lock.ErrUnavailable,
		forbidden("namespace shop is being terminated"):                         lock.ErrUnavailable,
		apierrors.NewBadRequest(`admission webhook "freeze" denied it`):         lock.ErrUnavailable,
		apierrors.NewNotFound(schema.GroupResource{Resource: "namespaces"}, ""): lock.ErrUnavailable,
		apierrors.NewServiceUnavailable("shutting down"):                        lock.ErrUnavailable,
	} {
		m.failWith(answer)
		_, err := l.TryAcquire(bounded(t), "job")
		wantError(t, err, class, answer.Error())
	}
}

func TestAcquire_OverWriteBudget(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	url := m.url(t, fixedToken)
	backend, err := lock.OpenBackend(bounded(t), url)
	must(t, err)
	l, err := lock.New(backend)
	must(t, err)
	defer l.Close()
	rival := openURL(t, url)
	contended, err := rival.Acquire(bounded(t), "contended")
	must(t, err)
	waited := make(chan error, 1)
	go func() {
		_, err := l.Acquire(bounded(t), "contended")
		waited <- err
	}()
	expect.Within(t, time.Minute, "a waiter", func() bool {
		entries, err := lock.Inspect(bounded(t), rival, "contended")
		return err == nil && len(entries) == 2
	})

	// A slow machine cannot write fast enough to use the budget up, so the test sets its level.
	budget := &backend.(*store).leases.budget
	setLevel := func(level time.Duration) (was, is driver.Instant) {
		budget.mu.Lock()
		defer budget.mu.Unlock()
		was, budget.emptyAt = budget.emptyAt, driver.Now().Add(level)
		return was, budget.emptyAt
	}
	_, before := setLevel(50 * time.Second)
	written := m.written.Load()
	var readers []*lock.Handle
	for range 20 {
		h, err := l.TryAcquire(bounded(t), "catalog", lock.Shared(), lock.Owner(strings.Repeat("%", 256)))
		must(t, err)
		readers = append(readers, h)
	}
	written = m.written.Load() - written
	after, _ := setLevel(2 * time.Minute)
	if counted := int64(after.Sub(before).Minutes() * bytesPerMinute); counted < written*3/4 || counted > written*5/4 {
		t.Errorf("%d bytes were written, and %d counted", written, counted)
	}
	_, err = l.TryAcquire(bounded(t), "new")
	wantError(t, err, lock.ErrUnavailable, "16 MiB")

	must(t, readers[0].Confirm(bounded(t)))
	must(t, readers[1].Release(bounded(t)))
	must(t, contended.Release(bounded(t)))
	must(t, <-waited)
	setLevel(time.Minute + 300*time.Millisecond)
	_, err = l.Acquire(bounded(t), "later")
	must(t, err)
}

func TestOpen_TokenIsRejected_MayPassIfItIsReadAgain(t *testing.T) {
	t.Parallel()
	m := startMock(t)
	m.requireToken("second")
	for credentials, want := range map[string]bool{tokenInFile: true, fixedToken: false} {
		_, err := lock.Open(bounded(t), m.url(t, credentials))
		if wantError(t, err, lock.ErrRefused, "credentials"); connhint.MayPass(err) != want {
			t.Errorf("MayPass is %v for: %v", !want, err)
		}
	}
}
