package kerberos

import (
	"errors"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const (
	ttl       = 30 * time.Second // outlasts the stalls of a busy machine
	waitLimit = time.Minute
)

var (
	must = expect.OK
	dns  = nameserver.Install()
)

// TestMain hides the machine's own Kerberos files, which can name real servers.
func TestMain(m *testing.M) {
	for _, name := range []string{"KRB5_CONFIG", "KRB5CCNAME"} {
		if err := os.Setenv(name, filepath.Join("testdata", "missing")); err != nil {
			panic(err)
		}
	}
	expect.LongTestsByName()
	m.Run()
}

// realm is a KDC with the client locker, and a ZooKeeper that requires its tickets.
type realm struct {
	kdc    *testserver.KDC
	z      *testserver.ZooKeeper
	keytab string
}

func newRealm(t *testing.T, lifetime time.Duration, o testserver.ZooKeeperOptions) realm {
	t.Helper()
	o.KDC = testserver.NeedKDC(t, lifetime)
	o.Settings = append(o.Settings, testserver.RequireSASL)
	keytab, err := o.KDC.Keytab(t.Context(), "locker")
	must(t, err)
	return realm{kdc: o.KDC, z: testserver.NeedZooKeeper(t, o), keytab: keytab}
}

// url returns the URL with sasl=gssapi and these names and values. Any krb5_conf among them replaces the KDC's.
func (r realm) url(params ...string) string {
	query := url.Values{"sasl": {"gssapi"}, "krb5_conf": {r.kdc.Config}}
	for i := 0; i < len(params); i += 2 {
		query.Set(params[i], params[i+1])
	}
	return r.z.URL() + "&" + query.Encode()
}

// requests counts the lines of the KDC's log that have text.
func (r realm) requests(t *testing.T, text string) int {
	t.Helper()
	return strings.Count(read(t, filepath.Join(r.kdc.Dir(), "log")), text)
}

func open(t *testing.T, url string, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url, append([]lock.SetupOption{lock.TTL(ttl)}, opts...)...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() }) // some tests have closed it, or taken its rights
	return l
}

func acquire(t *testing.T, l lock.Locker, name string) *lock.Handle {
	t.Helper()
	h, err := l.Acquire(expect.Context(t), name, lock.MaxWait(waitLimit))
	must(t, err)
	return h
}

// restartEach kills the servers one by one. h must be confirmed while each is down. Its session has
// to move at least once, since it was on one of them.
func restartEach(t *testing.T, z *testserver.ZooKeeper, h *lock.Handle) {
	t.Helper()
	for _, m := range z.Members {
		must(t, m.Kill())
		confirm(t, h)
		must(t, m.Restart())
	}
}

func confirm(t *testing.T, h *lock.Handle) {
	t.Helper()
	expect.Within(t, waitLimit, "the lock is confirmed", func() bool {
		must(t, h.Err())
		return h.Confirm(t.Context()) == nil
	})
}

func wantError(t *testing.T, err, class error, text string) {
	t.Helper()
	if !errors.Is(err, class) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q with %q", err, class, text)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// logBuffer collects a Locker's log.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) option() lock.SetupOption {
	return lock.Logger(slog.New(slog.NewTextHandler(b, nil)))
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), text)
}

func (b *logBuffer) await(t *testing.T, text string) {
	t.Helper()
	expect.Within(t, waitLimit, "the log says "+text, func() bool { return b.count(text) > 0 })
}
