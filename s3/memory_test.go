package s3

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// memoryMock is a mock without a network, for virtual time.
type memoryMock struct {
	*mock
	endpoint       string
	requests, puts atomic.Int64
}

func inMemory(t *testing.T, test func(*testing.T, *memoryMock)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // for late replies
		test(t, &memoryMock{mock: &mock{objects: make(map[string]mockObject)}, endpoint: "http://127.0.0.1:1"})
	})
}

func (m *memoryMock) Do(r *http.Request) (*http.Response, error) {
	m.requests.Add(1)
	if r.Method == http.MethodPut {
		m.puts.Add(1)
	} else {
		r.Body = http.NoBody
	}
	time.Sleep(5 * time.Millisecond)
	reply := httptest.NewRecorder()
	m.ServeHTTP(reply, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return reply.Result(), nil
}

func (m *memoryMock) open(t *testing.T, opts ...lock.SetupOption) (lock.Locker, error) {
	client := awss3.New(awss3.Options{Region: "us-east-1", BaseEndpoint: new(m.endpoint), UsePathStyle: true, HTTPClient: m})
	l, err := New(expect.Context(t), client, Options{Bucket: "shop", Folder: "locks"}, opts...)
	if err == nil {
		t.Cleanup(func() { l.Close() })
	}
	return l, err
}

func (m *memoryMock) mustOpen(t *testing.T, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := m.open(t, opts...)
	expect.OK(t, err)
	return l
}

// peekBody reads the body, and leaves it for the next reader.
func peekBody(r *http.Request) []byte {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	return body
}

func (m *mock) objectOf(r *http.Request) mockObject {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.objects[strings.TrimPrefix(r.URL.Path, "/shop/")]
}

// checkEarly is a fault that checks this condition of a PUT before it reads the body, and not again.
func (m *mock) checkEarly(condition string) fault {
	return func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut && m.objectOf(r).etag == r.Header.Get(ifMatch) {
			r.Header.Del(condition)
		}
		return false
	}
}
