package s3

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestOpen_ConditionNotAtomicIsRefused(t *testing.T) {
	for _, condition := range []string{ifMatch, ifNoneMatch} {
		inMemory(t, func(t *testing.T, m *memoryMock) {
			m.setFault(m.checkEarly(condition))
			_, err := m.open(t)
			wantError(t, err, lock.ErrUnsupported, "simultaneous writes with the same "+condition)
			if left := m.names(); len(left) > 0 {
				t.Errorf("Open left %q", left)
			}
		})
	}
}

func TestOpen_PassingErrorAtAnyRequestKeepsTheVerdict_Long(t *testing.T) {
	type failure func(*mock, http.ResponseWriter, *http.Request)
	reply := func(status int, code string) failure {
		return func(_ *mock, w http.ResponseWriter, _ *http.Request) { reject(w, status, code) }
	}
	for name, fail := range map[string]failure{
		"500": reply(500, "InternalError"), "SlowDown": reply(503, "SlowDown"), "409": reply(409, "ConditionalRequestConflict"),
		"520": reply(520, ""), "ExpiredToken": reply(400, "ExpiredToken"), "AccessDenied": reply(403, "AccessDenied"),
		"lost reply": func(m *mock, _ http.ResponseWriter, r *http.Request) {
			m.serve(httptest.NewRecorder(), r)
			<-r.Context().Done()
		},
		"repeated by a proxy": func(m *mock, w http.ResponseWriter, r *http.Request) {
			body := peekBody(r)
			m.serve(httptest.NewRecorder(), r)
			r.Body = io.NopCloser(bytes.NewReader(body))
			m.serve(w, r)
		},
	} {
		for broken, want := range map[string]error{"": nil, ifMatch: lock.ErrUnsupported} {
			t.Run(name+"/"+broken, func(t *testing.T) {
				for n, reached := int64(1), true; reached; n++ {
					inMemory(t, func(t *testing.T, m *memoryMock) {
						var seen atomic.Int64
						m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
							m.checkEarly(broken)(w, r)
							if seen.Add(1) != n {
								return false
							}
							fail(m.mock, w, r)
							return true
						})
						if _, err := m.open(t); !errors.Is(err, want) {
							t.Errorf("after a failure of request %d: %v, want %v", n, err, want)
						}
						reached = seen.Load() >= n
					})
				}
			})
		}
	}
}

func TestOpen_ShortOutageIsOutlived(t *testing.T) {
	for begin := time.Duration(0); begin < 100*time.Millisecond; begin += 10 * time.Millisecond {
		inMemory(t, func(t *testing.T, m *memoryMock) {
			time.AfterFunc(begin, func() { m.failNext(-1, http.MethodPut, http.StatusBadGateway, "") })
			time.AfterFunc(begin+2*time.Second, func() { m.fault.Store(nil) })
			m.mustOpen(t)
		})
	}
}

func TestOpen_RivalsNeverAnsweredIsNoPass(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			before, began := m.objectOf(r), time.Now()
			peekBody(r)
			reply := httptest.NewRecorder()
			if time.Since(began) == 0 || before.etag != r.Header.Get(ifMatch) {
				return false
			}
			m.serve(reply, r)
			if reply.Code == http.StatusOK {
				w.Header().Set("ETag", reply.Header().Get("ETag"))
			} else {
				reject(w, http.StatusInternalServerError, "InternalError")
			}
			return true
		})
		_, err := m.open(t)
		wantError(t, err, lock.ErrUnavailable, "InternalError")
	})
}

func TestOpen_VerdictHoldsOnlyForItsServerAndHour(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*memoryMock)
		want   error
	}{
		"59 minutes later":  {func(*memoryMock) { time.Sleep(59 * time.Minute) }, nil},
		"an hour later":     {func(*memoryMock) { time.Sleep(time.Hour) }, lock.ErrUnsupported},
		"clock set back":    {func(m *memoryMock) { m.ahead.Store(int64(-time.Hour)) }, lock.ErrUnsupported},
		"another endpoint":  {func(m *memoryMock) { m.endpoint = "http://127.0.0.1:2" }, lock.ErrUnsupported},
		"ignored condition": {func(m *memoryMock) { m.ignores = []string{ifNoneMatch} }, lock.ErrUnsupported},
		"another version": {func(m *memoryMock) {
			m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
				w.Header().Set("Server", "older")
				return m.checkEarly(ifMatch)(w, r)
			})
		}, lock.ErrUnsupported},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, m *memoryMock) {
				m.mustOpen(t)
				m.setFault(m.checkEarly(ifMatch))
				c.change(m)
				if _, err := m.open(t); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}

func TestOpen_RequestsAreAsDocumented(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		for range 2 {
			for _, want := range []string{"26 of 46", "5 of 9"} {
				m.mustOpen(t)
				if got := fmt.Sprint(m.puts.Swap(0), " of ", m.requests.Swap(0)); got != want {
					t.Errorf("%s requests are PUTs, want %s", got, want)
				}
			}
			time.Sleep(time.Hour)
		}
	})
}

func TestDoctor_RacesDespiteVerdictAndRemovesIt(t *testing.T) {
	m := startMock(t)
	openStore(t, m.url())
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			defer time.Sleep(50 * time.Millisecond)
		}
		return m.checkEarly(ifMatch)(w, r)
	})
	if findings := doctor(t, m.url()); !says(findings, "not atomic") {
		t.Errorf("doctor finds %+v", findings)
	}
	_, err := lock.Open(expect.Context(t), m.url())
	wantError(t, err, lock.ErrUnsupported, "not atomic")
}

// warningsOfOpen returns what a new Locker logs.
func warningsOfOpen(t *testing.T, m *memoryMock) string {
	t.Helper()
	var log strings.Builder
	l := m.mustOpen(t, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
	expect.OK(t, l.Close())
	synctest.Wait()
	return log.String()
}

func TestNew_ClientWithOneConnectionWarnsAndLeavesNoVerdict(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		connection := make(chan struct{}, 1)
		m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			connection <- struct{}{}
			m.serve(w, r)
			<-connection
			return true
		})
		if log := warningsOfOpen(t, m); !strings.Contains(log, "one request at a time") || len(m.names()) > 0 {
			t.Errorf("New logs %q, and leaves %q", log, m.names())
		}
	})
}

// allowOneWriteASecond throttles a write to an object that has just changed, whatever its condition.
func (m *mock) allowOneWriteASecond() {
	var mu sync.Mutex
	m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		peekBody(r)
		mu.Lock()
		defer mu.Unlock()
		if r.Method != http.MethodGet && time.Since(m.objectOf(r).modified) < time.Second {
			reject(w, http.StatusTooManyRequests, "TooManyRequests")
		} else {
			m.serve(w, r)
		}
		return true
	})
}

func TestOpen_OneWriteASecondIsAccepted(t *testing.T) {
	inMemory(t, func(t *testing.T, m *memoryMock) {
		m.allowOneWriteASecond()
		for _, limit := range []time.Duration{15 * time.Second, 5 * time.Second} {
			began := time.Now()
			m.mustOpen(t)
			if took := time.Since(began); took > limit {
				t.Errorf("Open took %v, want at most %v", took, limit)
			}
		}
	})
}

func TestRenew_OneWriteASecondBesideWaitersKeepsTheLock(t *testing.T) {
	expect.Slow(t)
	inMemory(t, func(t *testing.T, m *memoryMock) {
		var lockers []lock.Locker
		for range 11 {
			lockers = append(lockers, m.mustOpen(t))
		}
		m.allowOneWriteASecond()
		h, err := lockers[0].Acquire(expect.Context(t), "name")
		expect.OK(t, err)
		for _, l := range lockers[1:] {
			go l.Acquire(t.Context(), "name")
		}
		time.Sleep(3 * time.Minute)
		expect.OK(t, h.Err())
	})
}
