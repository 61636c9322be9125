package urls

import (
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func wantRefusal(t *testing.T, url, want string) {
	t.Helper()
	l, err := lock.Open(expect.Context(t), url)
	if err == nil {
		expect.OK(t, l.Close())
	}
	if !errors.Is(err, lock.ErrRefused) || errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want only ErrRefused, with %q", url, err, want)
	}
}

// With TLS 1.2 the server refuses during the handshake. With 1.3 it does so afterwards, and a client
// that has begun to write may see only a broken connection.
func TestOpen_ClientCertificateIsMissing_IsRefused(t *testing.T) {
	t.Parallel()
	r := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true, Args: []string{"--tls-auth-clients", "yes", "--tls-protocols", "TLSv1.2"}})
	for _, scheme := range []string{"rediss", "redlocks"} {
		wantRefusal(t, scheme+"://"+r.Addr()+"?ca="+r.Certs().CA, "cert=FILE")
	}
}

func TestOpen_PostgresLoginCanNeverWork_IsRefused(t *testing.T) {
	t.Parallel()
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	for query, want := range map[string]string{
		"sslmode=require":              "turn on TLS",
		"target_session_attrs=standby": "remove target_session_attrs",
	} {
		for _, scheme := range []string{"postgres", "postgres+table"} {
			wantRefusal(t, scheme+"://postgres@"+s.Addr()+"/postgres?"+query, want)
		}
	}
}

func TestOpen_KeyIsEncrypted_SaysSo(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name string, block pem.Block) string {
		expect.OK(t, os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&block), 0o600))
		return filepath.Join(dir, name)
	}
	cert := write("cert", pem.Block{Type: "CERTIFICATE"})
	pkcs8 := write("pkcs8", pem.Block{Type: "ENCRYPTED PRIVATE KEY"})
	legacy := write("legacy", pem.Block{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}})
	const want = "the private key is encrypted"
	for _, scheme := range []string{"rediss", "redlocks", "etcds", "zookeepers"} {
		for _, key := range []string{pkcs8, legacy} {
			wantOpen(t, scheme+"://127.0.0.1:1?cert="+cert+"&key="+key, want)
		}
	}
	wantOpen(t, "postgres://u@127.0.0.1:1/db?sslpassword=p&sslcert="+cert+"&sslkey="+pkcs8, want)
}
