package urls

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// wantStrength tries queries under a host name that the server's certificate does not have, or
// under its own after "RIGHT&". An empty text wants success.
func wantStrength(t *testing.T, url string, certs *testserver.Certs, cases map[string]string) {
	t.Helper()
	dns.Set("wrong.test", "127.0.0.1")
	for query, want := range cases {
		query, isRight := strings.CutPrefix(query, "RIGHT&")
		url := url
		if !isRight {
			url = strings.Replace(url, "127.0.0.1", "wrong.test", 1)
		}
		wantOpen(t, catalog.WithQuery(url, strings.ReplaceAll(query, "$CA", certs.CA)), want)
	}
}

func TestOpen_PostgresTLS_IsAsStrongAsInOtherClients(t *testing.T) {
	t.Parallel()
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{TLS: true})
	for _, scheme := range []string{"postgres", "postgres+table"} {
		wantStrength(t, scheme+"://postgres@"+s.Addr()+"/postgres", s.Certs(), map[string]string{
			"RIGHT&ssl=true":                    untrusted,
			"RIGHT&ssl=true&sslmode=prefer":     untrusted,
			"RIGHT&ssl=true&sslrootcert=$CA":    "",
			"ssl=1&sslrootcert=$CA":             misnamed,
			"ssl=":                              "is empty",
			"sslmode=verify-ca":                 "any public certificate",
			"sslmode=verify-ca&sslrootcert=$CA": "",
			"sslmode=require":                   "",
			"ssl=true&sslmode=require":          "",
		})
	}
}

func TestOpen_MySQLTLS_IsAsStrongAsInOtherClients(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"mysql", "mariadb-table"} {
		d := catalog.Named(name).Deploy(t, catalog.Options{TLS: true, Tuned: true})
		admin := d.Admin.(*catalog.MySQL)
		admin.Exec(t, admin.Primary, "ALTER USER "+catalog.User+" REQUIRE SSL")
		wantStrength(t, strings.Replace(d.URL, "mysqls", "mysql", 1), d.Certs, map[string]string{
			"ssl-mode=DISABLED":             "refused", // so each success has used TLS
			"verifyServerCertificate=false": "",
			"requireSSL=false":              "",
			"ssl_verify_server_cert=0":      "",
			"ssl-mode=REQUIRED":             "",

			"useSSL=true&trustServerCertificate=false&serverSslCert=$CA":       misnamed,
			"RIGHT&useSSL=true&trustServerCertificate=false&serverSslCert=$CA": "",
			"useSSL=true&verifyServerCertificate=true":                         misnamed,
			"useSSL=true&verifyServerCertificate=true&ca=$CA":                  "",
			"ssl-mode=VERIFY_CA":        "any public certificate",
			"ssl-mode=VERIFY_CA&ca=$CA": "",
		})
	}
	plain := catalog.Named("mariadb-table").Deploy(t, catalog.Options{Tuned: true})
	wantOpen(t, catalog.WithQuery(plain.URL, "verifyServerCertificate=false"), "") // JDBC too only prefers TLS
}

func TestOpen_MongoDBTLS_IsAsStrongAsInOtherClients_Extra(t *testing.T) {
	t.Parallel()
	secure := testserver.NeedMongoDB(t, testserver.MongoDBOptions{TLS: true, NoLogin: true})
	wantStrength(t, "mongodb://"+secure.Addrs()[0]+"/?serverSelectionTimeoutMS=2000", secure.Certs(), map[string]string{
		"tlsInsecure=true":                        "",
		"tlsAllowInvalidCertificates=true":        "",
		"RIGHT&tlsAllowInvalidCertificates=false": untrusted,
		"RIGHT&tlsDisableOCSPEndpointCheck=true":  untrusted,
		"tlsAllowInvalidHostnames=true":           untrusted,
	})
	plain := catalog.Named("mongodb").Deploy(t, catalog.Options{}).URL
	wantOpen(t, catalog.WithQuery(plain, "tlsInsecure=true&tls=false"), "")
	wantOpen(t, catalog.WithQuery(plain, "tlsInsecure=true&serverSelectionTimeoutMS=2000"), "open mongodb")
}

func TestOpen_PostgresClientCertificateWithByteOrderMark_LogsIn(t *testing.T) {
	t.Parallel()
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{TLS: true})
	admin, err := pgx.Connect(expect.Context(t), s.URL())
	expect.OK(t, err)
	defer admin.Close(t.Context())
	_, err = admin.Exec(expect.Context(t), `DO $$ BEGIN EXECUTE format('COPY (SELECT %L) TO %L',
		'hostssl all all 127.0.0.1/32 trust clientcert=verify-ca', current_setting('hba_file')); END $$`)
	expect.OK(t, err)
	expect.OK(t, s.Restart())
	withMark := func(path string) string {
		text, err := os.ReadFile(path)
		expect.OK(t, err)
		path = filepath.Join(t.TempDir(), "marked.pem")
		expect.OK(t, os.WriteFile(path, append([]byte("\uFEFF"), text...), 0o600))
		return path
	}
	c := s.Certs()
	for _, scheme := range []string{"postgres", "postgres+table"} {
		url := scheme + "://postgres@" + s.Addr() + "/postgres?sslmode=verify-full&sslrootcert=" + c.CA
		wantOpen(t, url, "client certificate")
		wantOpen(t, url+"&sslcert="+c.Cert+"&sslkey="+c.Key, "")
		wantOpen(t, url+"&sslcert="+withMark(c.Cert)+"&sslkey="+c.Key, "")
		wantOpen(t, url+"&sslcert="+c.Cert+"&sslkey="+withMark(c.Key), "")
	}
}
