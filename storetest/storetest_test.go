package storetest_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

func urlVariable(kind storetest.Kind) string {
	return "INTERLOCK_" + strings.ToUpper(string(kind)) + "_URL"
}

func TestStoresOnOneServerAreIsolated(t *testing.T) {
	storetest.Run(t, func(t *testing.T, s *storetest.Store) {
		acquire := func(t *testing.T, s *storetest.Store, name string) {
			// Shorter than Redlock's quarantine.
			if _, err := s.Locker(t).Acquire(expect.Context(t), name, lock.WithToken(), lock.MaxWait(45*time.Second)); err != nil {
				t.Fatal(err)
			}
		}
		acquire(t, s, "job")
		t.Setenv("INTERLOCK_SERVERS", "env")
		for name, url := range map[string]string{"plain": s.ServerURL, "with parameters": s.URL} {
			t.Run(name, func(t *testing.T) {
				t.Setenv(urlVariable(s.Kind), url+"\n")
				other := storetest.Start(t, s.Kind)
				if other.ServerURL != url {
					t.Error("ServerURL is not the URL from the environment")
				}
				acquire(t, other, "job")
			})
		}
		acquire(t, s, "after the others' cleanup")

		if s.Kind == storetest.Postgres {
			t.Setenv(urlVariable(storetest.Etcd), s.ServerURL)
			startFails(t, storetest.Etcd, "the URL is for postgres, not etcd")
		}
	})
}

func TestServersStopWithTheTest(t *testing.T) {
	t.Setenv(urlVariable(storetest.Redlock), "")
	var url string
	storetest.Run(t, func(_ *testing.T, s *storetest.Store) { url = s.ServerURL }, storetest.Redlock)
	checkStopped(t, url)
}

func checkStopped(t *testing.T, url string) {
	t.Helper()
	u, err := driver.ParseURL(url)
	expect.OK(t, err)
	for _, addr := range u.Hosts {
		if conn, err := net.DialTimeout("tcp", addr, time.Minute); err == nil {
			conn.Close()
			t.Errorf("%s still accepts connections", addr)
		}
	}
}

// fatalRecorder keeps the message of Fatalf.
type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func startFails(t *testing.T, kind storetest.Kind, want ...string) {
	t.Helper()
	callFails(t, func(t testing.TB) { storetest.Start(t, kind) }, want...)
}

func callFails(t *testing.T, call func(testing.TB), want ...string) {
	t.Helper()
	r, done := &fatalRecorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		call(r)
	}()
	<-done
	for _, part := range want {
		if !strings.Contains(r.message, part) {
			t.Errorf("%q lacks %q", r.message, part)
		}
	}
	if strings.Contains(r.message, "s3cret") {
		t.Errorf("%q shows the password", r.message)
	}
}

func TestFailuresNameTheRemedy(t *testing.T) {
	startFails(t, "mongodb", "unknown store", "zookeeper")

	t.Setenv("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1")
	t.Setenv("DOCKER_HOST", "unix://"+filepath.Join(t.TempDir(), "none"))
	for _, kind := range storetest.All() {
		t.Setenv("INTERLOCK_SERVERS", "container")
		startFails(t, kind, "DOCKER_HOST", "start Docker, install", urlVariable(kind), "Colima", "TESTCONTAINERS_RYUK_DISABLED=true")
		replicate := func(t testing.TB) { storetest.StartReplicated(t, kind) }
		callFails(t, replicate, "DOCKER_HOST", "start Docker, or install")

		t.Setenv("INTERLOCK_SERVERS", "docker")
		startFails(t, kind, "use env, process or container")

		t.Setenv("INTERLOCK_SERVERS", "env")
		t.Setenv(urlVariable(kind), string(kind)+"://user:s3cret@127.0.0.1:port")
		startFails(t, kind, urlVariable(kind), "unset it")
		callFails(t, replicate, "only servers that it has started", "INTERLOCK_SERVERS=env")
	}
}

func TestGuideShowsTestedCode(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	guide := read("../docs/testing.md")
	tests := regexp.MustCompile(`(?ms)^func Test.*?^}`).FindAllString(read("guide_test.go"), -1)
	if len(tests) == 0 {
		t.Fatal("guide_test.go has no tests")
	}
	for _, test := range tests {
		if !strings.Contains(guide, test) {
			t.Errorf("docs/testing.md lacks:\n%s", test)
		}
	}
}
