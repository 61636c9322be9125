package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/connhint"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

func TestObjectNames_Documented(t *testing.T) {
	b := bucket{folder: "locks/"}
	for _, row := range golden.Rows(t, "s3 names") {
		name := golden.Name(t, row[0])
		key := lease.Key("", name)
		if object, job := b.objectName(key), b.objectName(lease.SuccessKey("", name)); object != row[1] || job != row[2] || b.keyOf(object) != key {
			t.Errorf("%s has the objects %s and %s", row[0], object, job)
		}
	}
}

func TestOpen_ServerIgnoresConditions(t *testing.T) {
	for _, c := range []struct {
		ignores   []string
		says      string // if it is refused
		mayDelete bool
	}{
		{nil, "", true},
		{[]string{ifNoneMatch, ifMatch, ifMatchMissing, ifMatchDelete}, "ignores If-Match on PUT", false},
		{[]string{ifMatch}, "ignores If-Match on PUT", false},
		{[]string{ifNoneMatch}, "ignores If-None-Match on PUT", false},
		{[]string{ifMatchMissing}, "", false},
		{[]string{ifMatchDelete}, "", false},
	} {
		t.Run(fmt.Sprint(c.ignores), func(t *testing.T) {
			m := startMock(t, c.ignores...)
			if c.says != "" {
				_, err := lock.Open(expect.Context(t), m.url())
				wantError(t, err, lock.ErrUnsupported, c.says)
			} else if s, _ := openStore(t, m.url()); s.bucket.mayDelete != c.mayDelete {
				t.Errorf("mayDelete is %v", s.bucket.mayDelete)
			}
			findings := doctor(t, m.url())
			if grave := slices.ContainsFunc(findings, func(f checkup.Finding) bool { return f.Grave }); grave != (c.says != "") || says(findings, "ignores") == c.mayDelete {
				t.Errorf("doctor finds %+v", findings)
			}
			if left := m.records(); len(left) > 0 {
				t.Errorf("the probe left %q", left)
			}
		})
	}
}

func doctor(t *testing.T, url string) []checkup.Finding {
	t.Helper()
	s, err := lock.OpenBackend(contract.WithReadOnly(expect.Context(t)), url)
	expect.OK(t, err)
	defer s.Close()
	findings, err := s.(checkup.Patient).Checkup(expect.Context(t))
	expect.OK(t, err)
	return findings
}

func says(findings []checkup.Finding, text string) bool {
	return slices.ContainsFunc(findings, func(f checkup.Finding) bool { return strings.Contains(f.What, text) })
}

func TestOpen_ReadOnlyWritesNothing(t *testing.T) {
	m := startMock(t)
	m.failNext(-1, http.MethodPut, http.StatusForbidden, "AccessDenied")
	l, err := lock.Open(contract.WithReadOnly(expect.Context(t)), m.url())
	expect.OK(t, err)
	expect.OK(t, l.Close())
}

func TestErrors_HaveClassAndRemedy(t *testing.T) {
	for _, c := range []struct {
		method       string
		status       int
		code         string
		atOpen, then error
		says         string
	}{
		{http.MethodGet, 404, "NoSuchBucket", lock.ErrRefused, lock.ErrRefused, "aws s3 mb s3://shop"},
		{http.MethodPut, 404, "NoSuchBucket", lock.ErrRefused, lock.ErrRefused, "aws s3 mb s3://shop"},
		{http.MethodGet, 404, "", lock.ErrRefused, lock.ErrUnavailable, "no S3 API"},
		{http.MethodGet, 403, "AccessDenied", lock.ErrRefused, lock.ErrRefused, "s3:ListBucket"},
		{http.MethodPut, 403, "AccessDenied", lock.ErrRefused, lock.ErrRefused, "arn:aws:s3:::shop/locks/*"},
		{http.MethodDelete, 403, "AccessDenied", lock.ErrRefused, nil, "DeleteObject is denied"},
		{http.MethodGet, 403, "InvalidAccessKeyId", lock.ErrRefused, lock.ErrRefused, "rejects the credentials"},
		{http.MethodGet, 400, "ExpiredToken", lock.ErrRefused, lock.ErrUnavailable, "rejects the credentials"},
		{http.MethodGet, 301, "PermanentRedirect", lock.ErrRefused, lock.ErrRefused, "set region="},
		{http.MethodPut, 400, "KMS.DisabledException", lock.ErrRefused, lock.ErrUnavailable, "check kmskeyid"},
		{http.MethodPut, 429, "TooManyRequests", lock.ErrUnavailable, lock.ErrUnavailable, "429"},
		{http.MethodPut, 501, "NotImplemented", lock.ErrRefused, lock.ErrUnavailable, "no conditional writes"},
		{http.MethodGet, 403, "RequestTimeTooSkewed", lock.ErrUnavailable, lock.ErrUnavailable, "NTP"},
		{http.MethodGet, 307, "TemporaryRedirect", lock.ErrUnavailable, lock.ErrUnavailable, "307"},
		{http.MethodPut, 500, "InternalError", lock.ErrUnavailable, lock.ErrUnavailable, "InternalError"},
		{http.MethodPut, 507, "XMinioStorageFull", lock.ErrUnavailable, lock.ErrUnavailable, "StorageFull"},
	} {
		t.Run(fmt.Sprint(c.method, c.status, c.code), func(t *testing.T) {
			inMemory(t, func(t *testing.T, m *memoryMock) {
				l := m.mustOpen(t)
				m.failNext(-1, c.method, c.status, c.code)
				_, err := m.open(t)
				wantError(t, err, c.atOpen, c.says)
				if got := connhint.MayPass(err); got != (c.code == "ExpiredToken") {
					t.Errorf("MayPass is %v", got)
				}
				if _, err = l.TryAcquire(expect.Context(t), "name"); c.then == nil {
					expect.OK(t, err)
				} else {
					wantError(t, err, c.then, c.says)
				}
			})
		})
	}
}

func TestWrite_PassingErrorsAreNotSeen(t *testing.T) {
	for code, status := range map[string]int{
		"ConditionalRequestConflict": 409, "PreconditionFailed": 412, "NoSuchKey": 404,
		"SlowDown": 503, "TooManyRequests": 429, "InternalError": 500, "RequestTimeout": 400, "AccessDenied": 403,
	} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			m, ctx := startMock(t), expect.Context(t)
			_, l := openStore(t, m.url())
			takeAndRelease(t, l, "name")
			m.failNext(2, http.MethodPut, status, code)
			h, err := l.TryAcquire(ctx, "name")
			expect.OK(t, err)
			m.failNext(2, http.MethodPut, status, code)
			expect.OK(t, h.Extend(ctx, time.Minute))
			m.failNext(2, http.MethodPut, status, code)
			expect.OK(t, h.Release(ctx))
			if entries, err := lock.Inspect(ctx, l, "name"); err != nil || len(entries) > 0 {
				t.Errorf("after the release: %v, %v", entries, err)
			}
		})
	}
}

func TestWrite_AppliedDespiteError(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	s, l := openStore(t, m.url())
	takeAndRelease(t, l, "name")
	loseReply := func(then fault) {
		var failed atomic.Bool
		m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			switch {
			case failed.Load():
				return then != nil && then(w, r)
			case r.Method != http.MethodPut:
				return false
			}
			failed.Store(true)
			m.serve(httptest.NewRecorder(), r)
			reject(w, http.StatusInternalServerError, "InternalError")
			return true
		})
	}
	loseReply(nil)
	h, err := l.TryAcquire(ctx, "name")
	expect.OK(t, err)
	loseReply(nil)
	expect.OK(t, h.Extend(ctx, time.Minute))
	loseReply(nil)
	expect.OK(t, h.Release(ctx))

	for _, denied := range []string{http.MethodGet, http.MethodPut} {
		takeAndRelease(t, l, denied)
		loseReply(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == denied {
				reject(w, http.StatusForbidden, "InvalidAccessKeyId")
			}
			return r.Method == denied
		})
		c := &driver.Claim{Op: driver.Take, Name: denied, ID: denied, TTL: time.Minute}
		if s.Do(ctx, []*driver.Claim{c}); c.State != driver.Unknown || !errors.Is(c.Err, lock.ErrRefused) {
			t.Errorf("a claim that may have the lock, and whose next %s is denied: %+v", denied, c.Answer)
		}
		m.fault.Store(nil)
		c.Op = driver.Free
		if s.Do(ctx, []*driver.Claim{c}); c.State != driver.Gone || c.Err != nil {
			t.Errorf("its release: %+v", c.Answer)
		}
	}
}

func TestWrite_SlowOneIsHedged(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	_, l := openStore(t, m.url())
	takeAndRelease(t, l, "name")
	var delayed atomic.Bool
	resume, late := make(chan struct{}), make(chan int)
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut || delayed.Swap(true) {
			return false
		}
		<-resume
		reply := httptest.NewRecorder()
		m.serve(reply, r)
		late <- reply.Code
		return true
	})
	err := lock.TryDo(ctx, l, "name", func(context.Context, *lock.Handle) error { return nil })
	close(resume)
	if status := <-late; err != nil || status != http.StatusPreconditionFailed {
		t.Errorf("TryDo gives %v, and the late copy gets %d", err, status)
	}
}

func TestRead_ReplyWithoutDate(t *testing.T) {
	m := startMock(t)
	m.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header()["Date"] = nil
		reject(w, http.StatusNotFound, "NoSuchKey")
		return true
	})
	_, err := lock.Open(expect.Context(t), m.url())
	wantError(t, err, lock.ErrUnsupported, "no Date header")
}

func TestTryAcquire_TakesExpiredLockAtOnce(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	_, dead := openStore(t, m.url())
	first, err := dead.TryAcquire(ctx, "job", lock.TTL(time.Hour), lock.WithToken())
	expect.OK(t, err)
	_, next := openStore(t, m.url())
	if _, err := next.TryAcquire(ctx, "job"); !errors.Is(err, lock.ErrHeld) {
		t.Fatalf("before it has expired: %v", err)
	}
	m.ahead.Store(int64(time.Hour + 2*time.Second))
	second, err := next.TryAcquire(ctx, "job", lock.WithToken())
	expect.OK(t, err)
	earlier, _ := first.Token()
	if later, _ := second.Token(); later <= earlier {
		t.Errorf("token %d follows %d", later, earlier)
	}
}

func sweep(t *testing.T, s *store) {
	t.Helper()
	for range 5 { // more than there are pages
		_, err := s.bucket.Sweep(expect.Context(t))
		expect.OK(t, err)
	}
}

func TestSweep_DeletesOnlyUnusedLocks(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	s, l := openStore(t, m.url())
	for i := range 7 {
		takeAndRelease(t, l, fmt.Sprint("unused", i))
	}
	takeAndRelease(t, l, "retaken")
	_, err := l.TryAcquire(ctx, "held", lock.TTL(24*time.Hour))
	expect.OK(t, err)
	expect.OK(t, s.RaiseRecord(ctx, "job", 1))
	m.mu.Lock()
	m.objects["locks/interlock!foreign.json"] = mockObject{body: "{}", etag: `"1"`}
	m.mu.Unlock()
	all := m.names()
	if sweep(t, s); !slices.Equal(m.names(), all) {
		t.Fatalf("within the hour a sweep leaves %q", m.names())
	}

	m.ahead.Store(int64(2 * time.Hour))
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodDelete && strings.Contains(r.URL.Path, "retaken") {
			if _, err := l.TryAcquire(ctx, "retaken"); err != nil && !errors.Is(err, lock.ErrHeld) {
				t.Error(err)
			}
		}
		return false
	})
	want := []string{"locks/interlock!foreign.json", "locks/interlock!held.json", "locks/interlock!retaken.json", "locks/interlock~success!job.json"}
	if sweep(t, s); !slices.Equal(m.names(), want) {
		t.Errorf("a sweep leaves %q", m.names())
	}
}

func TestSweep_DeletesNothingWithoutConditions(t *testing.T) {
	m := startMock(t, ifMatchMissing, ifMatchDelete)
	s, l := openStore(t, m.url())
	takeAndRelease(t, l, "unused")
	m.ahead.Store(int64(2 * time.Hour))
	if sweep(t, s); len(m.records()) != 1 {
		t.Errorf("a sweep leaves %q", m.names())
	}
}

func TestList_ReadsOnlyHeldLocks(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	_, l := openStore(t, m.url())
	want := []string{"a", "a/b", "a/b/", strings.Repeat("é", 256)}
	for _, name := range want {
		takeAndRelease(t, l, "a-unused"+name[:1]+fmt.Sprint(len(name)))
		_, err := l.TryAcquire(ctx, name)
		expect.OK(t, err)
	}
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.URL.Path, "unused") {
			t.Errorf("List reads %s", r.URL.Path)
		}
		return false
	})
	var got []string
	for e, err := range lock.List(ctx, l, "") {
		expect.OK(t, err)
		got = append(got, e.Name)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("List gives %q", got)
	}
}

func TestReplace_LetsRequestsFinish(t *testing.T) {
	m, ctx := startMock(t), expect.Context(t)
	s, l := openStore(t, m.url())
	takeAndRelease(t, l, "name")
	before := s.bucket.conn.transport.Load()
	var puts atomic.Int64
	m.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut && puts.Add(1) == 1 {
			s.bucket.conn.dialer.Replace("")
			for s.bucket.conn.transport.Load() == before && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
		}
		return false
	})
	if receipt, err := s.bucket.putOnce(ctx, &lease.Change{Key: "new"}); err != nil || receipt.Version == "" {
		t.Errorf("%+v, %v", receipt, err)
	}
}
