package urls

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/catalog"
)

func TestOpen_WeakerThanInOtherClients_Warns(t *testing.T) {
	postgres := map[string]string{
		"ssl=true":                 "does not verify the server's certificate",
		"ssl=1&sslrootcert=$CA":    "does not verify the server's host name",
		"ssl=true&sslmode=require": "",
		"ssl=true&sslmode=verify-full&sslrootcert=$CA": "",
	}
	mysql := map[string]string{
		"useSSL=true&trustServerCertificate=false&serverSslCert=$CA": "does not verify the server's host name",
		"verifyServerCertificate=false":                              "leaves TLS off",
		"ssl-mode=VERIFY_CA&ca=$CA":                                  "",
		"ssl-mode=REQUIRED":                                          "",
	}
	for name, cases := range map[string]map[string]string{"postgres": postgres, "postgres-table": postgres, "mysql": mysql, "mariadb-table": mysql} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(name).Deploy(t, catalog.Options{TLS: true, Tuned: true})
			for query, want := range cases {
				url := strings.Replace(d.URL, "mysqls", "mysql", 1)
				wantWarning(t, catalog.WithQuery(url, strings.ReplaceAll(query, "$CA", d.Certs.CA)), want)
			}
		})
	}
}

func TestOpen_WeakerThanInOtherClients_Warns_Extra(t *testing.T) {
	url := catalog.Named("mongodb").Deploy(t, catalog.Options{}).URL
	wantWarning(t, catalog.WithQuery(url, "tlsAllowInvalidCertificates=false"), "leaves TLS off")
	wantWarning(t, catalog.WithQuery(url, "tlsInsecure=true"), "leaves TLS off")
	wantWarning(t, catalog.WithQuery(url, "tlsInsecure=true&tls=false"), "")
}

// wantWarning wants a text in the log and from doctor, or no warning if that is empty.
func wantWarning(t *testing.T, url, want string) {
	t.Helper()
	ctx := expect.Context(t)
	var log strings.Builder
	l, err := lock.Open(ctx, url, lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
	expect.OK(t, err)
	expect.OK(t, l.Close())
	if !strings.Contains(log.String(), want) || want == "" && log.Len() > 0 {
		t.Errorf("%s: the log has %q, want %q", url, &log, want)
	}
	if strings.Contains(log.String(), "to accept any") {
		t.Errorf("%s: the warning offers weaker TLS: %s", url, &log)
	}
	s, err := lock.OpenBackend(contract.WithReadOnly(ctx), url)
	expect.OK(t, err)
	found, err := s.(checkup.Patient).Checkup(ctx)
	expect.OK(t, errors.Join(err, s.Close()))
	if text := fmt.Sprint(found); !strings.Contains(text, want) || want == "" && strings.Contains(text, "pose as") {
		t.Errorf("%s: doctor finds %s, want %q", url, text, want)
	}
}
