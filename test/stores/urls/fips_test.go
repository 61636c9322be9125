package urls

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"

	_ "github.com/interlock-go/lock/fence/redisfence" // it hashes scripts at init
)

const fipsURLVariable = "INTERLOCK_TEST_FIPS_URL"

// lockInFIPSMode returns the outcome of taking a lock in a child process: the mode is fixed at start.
func lockInFIPSMode(t *testing.T, url string, env ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestFIPS_Child$")
	child.Env = slices.Concat(os.Environ(), env, []string{"GODEBUG=fips140=only", "GORACE=atexit_sleep_ms=0", fipsURLVariable + "=" + url})
	output, err := child.CombinedOutput()
	if err != nil {
		t.Errorf("%v: %.600s", err, output)
	}
	return string(output)
}

func TestFIPS_Child(t *testing.T) {
	url := os.Getenv(fipsURLVariable)
	if url == "" {
		return
	}
	ctx := expect.Context(t)
	l, err := lock.Open(ctx, url)
	if err != nil {
		permanent := errors.Is(err, lock.ErrRefused) != errors.Is(err, lock.ErrInvalid) && !errors.Is(err, lock.ErrUnavailable)
		fmt.Printf("permanent: %t: %v\n", permanent, err)
		return
	}
	defer l.Close()
	h, err := l.Acquire(ctx, "fips")
	expect.OK(t, err)
	expect.OK(t, h.Confirm(ctx))
	expect.OK(t, h.Release(ctx))
	fmt.Println("locked")
}

func wantFIPSLock(t *testing.T, url string) {
	t.Helper()
	if got := lockInFIPSMode(t, url); !strings.Contains(got, "locked\n") {
		t.Errorf("got no lock: %.600s", got)
	}
}

func wantFIPSRefusal(t *testing.T, url, remedy string) {
	t.Helper()
	got := lockInFIPSMode(t, url)
	t.Logf("%.600s", got)
	if !strings.Contains(got, "permanent: true") || !strings.Contains(got, "FIPS") || !strings.Contains(got, remedy) {
		t.Errorf("want a permanent error that names FIPS and %q", remedy)
	}
}

func TestAcquire_StrictFIPS_Works(t *testing.T) {
	for _, store := range []string{"file", "redis", "redlock", "etcd", "zookeeper", "postgres"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			url := catalog.Named(store).Deploy(t, catalog.Options{Tuned: true}).URL
			if store == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off&node_timeout=5s")
			}
			wantFIPSLock(t, url)
		})
	}
}

func TestOpen_StrictFIPSForbidsPostgresLogin_SaysSo(t *testing.T) {
	d := catalog.Named("postgres").Deploy(t, catalog.Options{Tuned: true})
	p := d.Admin.(*catalog.Postgres)
	hba := filepath.Join(p.Primary.Dir(), "pg_hba.conf")
	rules, err := os.ReadFile(hba)
	expect.OK(t, err)
	expect.OK(t, os.WriteFile(hba, append([]byte("host all legacy 127.0.0.0/8 md5\n"), rules...), 0o600))
	p.Exec(t, p.Primary, "SELECT pg_reload_conf()", "CREATE ROLE legacy LOGIN PASSWORD 'md5"+strings.Repeat("0", 32)+"'")
	url := strings.Replace(d.URL, catalog.User+":", "legacy:", 1)
	wantFIPSRefusal(t, url, "scram-sha-256")
	wantFIPSRefusal(t, strings.Replace(url, "://", "+table://", 1), "scram-sha-256")
}

func TestOpen_StrictFIPSForbidsMySQLLogin_SaysSo_Long(t *testing.T) {
	url := catalog.Named("mysql").Deploy(t, catalog.Options{}).URL
	wantFIPSRefusal(t, url, "caching_sha2_password")
	wantFIPSRefusal(t, strings.Replace(url, "://", "+table://", 1)+"/test", "caching_sha2_password")
}

// None of these gets as far as a request.
func TestOpen_StrictFIPSForbidsCredentials_SaysSo(t *testing.T) {
	expect.Slow(t)
	key := filepath.Join(t.TempDir(), "key.pem")
	block, err := x509.EncryptPEMBlock(rand.Reader, "RSA PRIVATE KEY", []byte("key"), []byte("secret"), x509.PEMCipherAES256) //nolint:staticcheck // the format under test
	expect.OK(t, err)
	expect.OK(t, os.WriteFile(key, pem.EncodeToMemory(block), 0o600))
	mock := httptest.NewServer(http.NotFoundHandler())
	defer mock.Close()
	server := mock.Listener.Addr().String()
	for url, says := range map[string]string{
		"postgres://app@" + server + "/app?sslmode=require&sslpassword=secret&sslcert=" + key + "&sslkey=" + key: "decrypt",
		"mongodb://" + server + "/?tlsCertificateKeyFilePassword=secret&tlsCertificateKeyFile=" + key:            "decrypt",
		"mongodb://app:secret@" + server + "/?authMechanism=SCRAM-SHA-1":                                         "SCRAM-SHA-256",
		"s3://app:tiny@bucket?endpoint=http://" + server:                                                         "secret key",
	} {
		wantFIPSRefusal(t, url, says)
	}
}

// The SDK names the file with an SSO token by a SHA-1. Without that file it sends no request.
func TestOpen_StrictFIPSWithAWSSSO_LooksForTheToken_Long(t *testing.T) {
	home := t.TempDir()
	config := filepath.Join(home, "config")
	const account, portal = "sso_account_id = 1\nsso_role_name = r\n", "sso_region = us-east-1\nsso_start_url = http://127.0.0.1:1\n"
	profiles := "[profile legacy]\n" + account + portal + "[profile current]\nsso_session = s\n" + account + "[sso-session s]\n" + portal
	expect.OK(t, os.WriteFile(config, []byte(profiles), 0o600))
	for profile, file := range map[string]string{"legacy": "27f030506f6bb66bf36e150f369ab9e8f1cfec6b.json", "current": "a0f1490a20d0211c997b44bc357e1972deab8ae3.json"} {
		t.Run(profile, func(t *testing.T) {
			t.Parallel()
			got := lockInFIPSMode(t, "s3://bucket?endpoint=http://127.0.0.1:1&profile="+profile, "HOME="+home, "USERPROFILE="+home, "AWS_CONFIG_FILE="+config)
			if !strings.Contains(got, file) {
				t.Errorf("got %.600s, want an error that names %s", got, file)
			}
		})
	}
}

func TestAcquire_StrictFIPS_Works_Extra(t *testing.T) {
	for _, store := range []string{"kubernetes", "s3-minio"} {
		t.Run(store, func(t *testing.T) { wantFIPSLock(t, catalog.Named(store).Deploy(t, catalog.Options{}).URL) })
	}
	t.Run("mysql", func(t *testing.T) {
		d := catalog.Named("mysql-table").Deploy(t, catalog.Options{TLS: true})
		m := d.Admin.(*catalog.MySQL)
		m.Exec(t, m.Primary, "FLUSH PRIVILEGES") // empties the cache of passwords
		plain := strings.Replace(d.URL, "mysqls", "mysql", 1)
		wantFIPSRefusal(t, plain, "TLS") // the first login needs the password itself, which RSA with SHA-1 would protect
		wantFIPSLock(t, d.URL+"?ca="+d.Certs.CA)
	})
	t.Run("mongodb", func(t *testing.T) {
		d := catalog.Named("mongodb-replica-set").Deploy(t, catalog.Options{TLS: true, Tuned: true})
		url := catalog.WithQuery(d.URL, "tls=true&tlsCAFile="+d.Certs.CA)
		wantFIPSLock(t, url)
		wantFIPSRefusal(t, strings.Replace(url, catalog.User+":", "unknown:", 1), "SCRAM-SHA-256") // the driver would try SCRAM-SHA-1
	})
}
