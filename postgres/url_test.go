package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func mustLock(t *testing.T, l lock.Locker) {
	t.Helper()
	h, err := l.TryAcquire(t.Context(), "n", lock.WithToken())
	must(t, err)
	must(t, h.Release(t.Context()))
}

func wantOpenError(t *testing.T, url string, kind error, text string) {
	t.Helper()
	l, err := lock.Open(t.Context(), url)
	if err == nil {
		must(t, l.Close())
	}
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("Open: got %v, want %v with %q", err, kind, text)
	}
}

func TestURLsOfOtherClients(t *testing.T) {
	t.Parallel()
	s := own(t, "unix_socket_directories=/tmp")
	port := strconv.Itoa(s.Port())
	for _, url := range []string{
		"postgresql://postgres@%2Ftmp:" + port + "/postgres",
		"postgresql:///postgres?host=/tmp&user=postgres&port=" + port,
		"postgresql://postgres@localhost:" + port + "/postgres?host=/tmp/",
		"postgresql://postgres@/postgres?unix_sock=/tmp/.s.PGSQL." + port,
		"postgresql://?host=localhost&hostaddr=127.0.0.1&user=postgres&dbname=postgres&port=" + port,
		s.URL() + "&schema=public&connection_limit=1&pgbouncer=true&supa=base-pooler.x",
		s.URL() + "&search_path=app&TimeZone=UTC&pool_max_conns=1&default_query_exec_mode=simple_protocol&keepalives=0",
		s.URL() + "&statement_timeout=1&options=-c%20idle_session_timeout%3D1%20-c%20jit%3Doff%20-c%20interlock.session%3Dx",
	} {
		mustLock(t, openURL(t, url))
	}
	wantOpenError(t, s.URL()+"&options=-cserach_path%3Da", lock.ErrRefused, "serach_path")
	pooler := testserver.NeedPgBouncer(t, s, "session").URL()
	wantOpenError(t, pooler+"&work_mem=8MB", lock.ErrRefused, "ignore_startup_parameters")
	mustLock(t, openURL(t, pooler+"&statement_timeout=5000"))
}

func TestPrefixSpellings(t *testing.T) {
	t.Parallel()
	url := databaseFor(t).URL()
	for _, prefix := range []string{"shop", "shop:", "team/app", "/team/"} {
		_, err := openURL(t, url+"&prefix="+prefix).TryAcquire(t.Context(), "n")
		must(t, err)
		if _, err := openURL(t, url+"&lock_prefix="+prefix).TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("lock_prefix=%s: got %v, want ErrHeld", prefix, err)
		}
	}
	wantOpenError(t, url+"&prefix=a&lock_prefix=b", lock.ErrInvalid, "use only prefix")
}

func TestCAFileAndPassfile(t *testing.T) {
	t.Parallel()
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{TLS: true})
	passwords(t, s)
	execAll(t, poolOf(t, s.URL()), "CREATE ROLE app LOGIN PASSWORD 'secret'")
	withBOM := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(path, []byte("\uFEFF"+text), 0o600))
		return path
	}
	ca, err := os.ReadFile(s.Certs().CA)
	must(t, err)
	url, passfile := "postgres://app@"+s.Addr()+"/postgres?passfile=", withBOM("*:*:*:app:secret\r\n")
	for _, mode := range []string{"require", "verify-ca", "verify-full"} {
		url := url + passfile + "&sslmode=" + mode + "&sslrootcert="
		mustLock(t, openURL(t, url+withBOM(string(ca))))
		wantOpenError(t, url+s.Certs().Cert, lock.ErrRefused, "unknown authority")
	}
	wantOpenError(t, url+passfile+".missing", lock.ErrRefused, "passfile: no such file")
	wantOpenError(t, url+withBOM("*:*:*:other:secret"), lock.ErrRefused, "no entry")
	mustLock(t, openURL(t, s.URL()+"&passfile="+passfile+".missing")) // this user needs no password
}
