package urls

import (
	"errors"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// parse returns the first mistake in a URL, or "". A last, unknown parameter keeps Open from dialing.
func parse(t *testing.T, url string) string {
	t.Helper()
	_, err := lock.Open(expect.Context(t), strings.ReplaceAll(url, "HOST", "127.0.0.1:1")+"&ttl=30s&no.such=1")
	if !errors.Is(err, lock.ErrInvalid) || strings.Contains(err.Error(), expect.Secret) {
		t.Fatalf("%s: got %v, want ErrInvalid without a secret", url, err)
	}
	if strings.Contains(err.Error(), `"no.such" is unknown`) {
		return ""
	}
	return err.Error()
}

func TestOpen_URLOfAnotherClient_IsAccepted(t *testing.T) {
	for _, url := range []string{
		"REDIS://HOST?&renew=No&amp;eviction=ALLOW&&raw_keys=1&raw_keys=1",
		"rediss://:pw@HOST/0?ssl_cert_reqs=required&ssl=True&socket_timeout=0.5&health_check_interval=30&decode_responses=True",
		"redlocks://HOST?ssl_cert_reqs=CERT_REQUIRED&family=6",
		"redis+ssl://HOST?verifyPeer=FULL&database=2&clientName=shop&timeout=10s",
		"redis://HOST?master_set=main&client_cache=0&sentinelPassword=S3CR3T&ssl=0&protocol=resp3",
		"redis://HOST?skip_verify=&tls_verify_node_host=false",
		"rediss://HOST?tls=required",
		"redis+socket:///no/such.sock?virtual_host=1",
		"pgx5://HOST/d?x-migrations-table=m&x-multi-statement=true",
		"postgresql://HOST/d?sslMode=VERIFY_FULL&channelBinding=require&targetServerType=primary&preferQueryMode=simple&gssEncMode=disable",
		"postgresql+asyncpg://HOST/d?ssl=True&pool_size=5&ApplicationName=a&application_name=b&socketTimeout=5",
		"postgres+table://HOST/d?prepared_statements=false&advisory_locks=false&pool_mode=session",
		"etcd+https://HOST?dial-timeout=5s&insecure-skip-tls-verify=false&insecure-transport=false",
		"zks://HOST?connectionTimeoutMs=5000&use_ssl=True",
		"file://localhost/no/such?create_dir=true",
	} {
		if mistake := parse(t, url); mistake != "" {
			t.Errorf("%s: %s", url, mistake)
		}
	}
}

func TestOpen_SettingThatCannotBeHonoured_NamesOurSpelling(t *testing.T) {
	for url, want := range map[string]string{
		"redis://HOST?ssl_cert_reqs=required":                            "rediss://",
		"redis://HOST?tls_verify_node_host=true":                         "rediss://",
		"redlock://HOST?ssl_ca_certs=S3CR3T":                             "redlocks://",
		"rediss://HOST?ssl=false":                                        "redis://",
		"rediss://HOST?ssl_cert_reqs=required&skip_verify=true":          "conflicts",
		"rediss://HOST?ssl_cert_reqs=none&ssl_check_hostname=true":       "would disable",
		"rediss://HOST?verifyPeer=CA":                                    "ssl_check_hostname=false",
		"rediss://HOST?ssl_password=S3CR3T":                              "key=FILE",
		"rediss://HOST?ssl_validate_ocsp=true":                           "revocation",
		"redis://HOST/1?database=2":                                      "conflicts",
		"redis://:a@HOST?pass=S3CR3T":                                    "conflicts",
		"redis://HOST?keyPrefix=a":                                       "prefix=NAME",
		"redis://u@HOST?master_name=m&sentinel_auth_empty_password=true": "sentinel_password",
		"redlock://HOST?master_set=main":                                 "unknown",
		"rediss-sentinel://HOST?":                                        "sentinel=NAME",
		"postgres://HOST/d?schema=public?sslmode=require":                "separate parameters",
		"postgres://HOST/d?sslmode=disable&ssl-mode=require":             "conflicts",
		"postgres://HOST/d?rejectUnauthorized=true":                      "sslmode",
		"postgres://HOST/d?targetServerType=secondary":                   "target_session_attrs",
		"etcd://HOST?fencing=counter":                                    "remove it",
		"zk://HOST?eviction=allow":                                       "remove it",
		"redis://HOST?max_ttl=20s":                                       "for Redlock",
		"redis://HOST?fencing=volatile":                                  "fencing=counter in the URL",
		"redlock://HOST?fencing=Durable":                                 "fencing: volatile",
		"redlock://HOST?purpose=correctness":                             "key of a config entry",
		"postgres://HOST/d?fencing=durable":                              "fencing: durable",
		"postgres://HOST/d?table=locks":                                  "postgres+table://",
		"$LOCK_URL?":                                                     "only ${NAME}",
		"redis://$CACHE?":                                                "only ${NAME}",
		"etcd://HOST?tls=true":                                           "etcds://",
		"etcd://HOST?ssl_verify=true":                                    "etcds://",
		"etcds://HOST?insecure-skip-tls-verify=true":                     "ca=FILE",
		"etcd://HOST?password=S3CR3T":                                    "user:password@",
		"zk://HOST?sessionTimeout=30000":                                 "ttl=30s",
		"zk://HOST?tickTime=3000":                                        "tick=2s",
		"zk://HOST?ssl.keyStore.password=S3CR3T":                         "PEM",
		"file:///no/such.db?_journal_mode=WAL":                           "sqltable.New",
		"file:app.db?cache=shared":                                       "sqltable.New",
		"HOST,password=S3CR3T,ssl=True":                                  "rediss://",
		"psql 'postgres://u:S3CR3T@HOST/d'":                              "only its URL",
	} {
		if got := parse(t, url); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}
