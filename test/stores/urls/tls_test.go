package urls

import (
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// dns is the resolver of all tests.
var dns = nameserver.Install()

// wantOpen wants Open to fail with a text, or to succeed if that is empty.
func wantOpen(t *testing.T, url, want string) {
	t.Helper()
	l, err := lock.Open(expect.Context(t), url)
	if err == nil {
		expect.OK(t, l.Close())
	}
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", url, err, want)
	}
}

const untrusted, misnamed = "unknown authority", "not wrong.test"

func TestOpen_RedisTLSSettings_AreHonoured(t *testing.T) {
	t.Parallel()
	r := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true, Args: []string{"--tls-auth-clients", "yes"}})
	dns.Set("wrong.test", "127.0.0.1")
	c := r.Certs()
	expand := strings.NewReplacer("RIGHT", r.Addr(), "WRONG", strings.Replace(r.Addr(), "127.0.0.1", "wrong.test.", 1), "$CA", c.CA, "$OTHER", c.Cert).Replace
	for rest, want := range map[string]string{
		"RIGHT?ssl=true":                                     "parameter ca=FILE",
		"RIGHT?ssl_cert_reqs=required":                       untrusted,
		"RIGHT?ssl_cert_reqs=optional":                       untrusted,
		"RIGHT?ssl_cert_reqs=required&ssl_ca_certs=$CA":      "",
		"WRONG?ssl_cert_reqs=required&ssl_ca_certs=$CA":      misnamed,
		"WRONG?ssl_cert_reqs=CERT_NONE":                      "",
		"WRONG?ssl_check_hostname=False&ssl_ca_certs=$CA":    "",
		"WRONG?ssl_check_hostname=False&ssl_ca_certs=$OTHER": untrusted,
		"WRONG?ssl_check_hostname=False":                     untrusted,
		"WRONG?servername=localhost&cacert=$CA":              "",
		"RIGHT?servername=wrong.test&cacert=$CA":             misnamed,
	} {
		rest = expand(rest) + "&ssl_certfile=" + c.Cert + "&ssl_keyfile=" + c.Key
		wantOpen(t, "rediss://"+rest, want)
		wantOpen(t, "redlocks://"+rest+"&quarantine=off", want)
	}
}

func TestOpen_PostgresCA_IsCheckedWheneverTLSIsUsed(t *testing.T) {
	t.Parallel()
	secure, plain := testserver.NeedPostgres(t, testserver.PostgresOptions{TLS: true}), testserver.NeedPostgres(t, testserver.PostgresOptions{})
	for _, scheme := range []string{"postgres", "postgres+table"} {
		for _, query := range []string{"sslrootcert=", "sslmode=prefer&sslrootcert=", "ssl=True&ssl_ca=", "sslMode=VerifyFull&sslRootCert="} {
			url := scheme + "://postgres@" + secure.Addr() + "/postgres?" + query
			wantOpen(t, url+secure.Certs().CA, "")
			wantOpen(t, url+secure.Certs().Cert, untrusted)
		}
	}
	address, _, _ := strings.Cut(plain.URL(), "?")
	wantOpen(t, address+"?sslrootcert="+secure.Certs().CA, "")
}

func TestOpen_TLSMistake_NamesTheRemedy_Long(t *testing.T) {
	t.Parallel()
	start := func(tls bool) map[string]string {
		redis := testserver.NeedRedis(t, testserver.RedisOptions{TLS: tls}).Addr()
		return map[string]string{
			"redis":     redis,
			"redlock":   redis,
			"etcd":      testserver.NeedEtcd(t, testserver.EtcdOptions{TLS: tls}).Addrs()[0],
			"zookeeper": testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{TLS: tls}).Addrs()[0],
		}
	}
	plain := start(false)
	for scheme, secure := range start(true) {
		wantOpen(t, scheme+"://"+secure, scheme+"s://")
		wantOpen(t, scheme+"s://"+secure, "parameter ca=FILE")
		wantOpen(t, scheme+"s://"+plain[scheme], scheme+":// connects without encryption")
	}
	for tls, want := range map[bool]string{true: "sslrootcert=FILE", false: "turn on TLS"} {
		addr := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, TLS: tls}).Addr()
		wantOpen(t, "postgres://postgres@"+addr+"/postgres?sslmode=verify-full", want)
	}
}
