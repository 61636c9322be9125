package redisconn

import (
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// spellings has the settings of redis-py, Celery, ioredis, Lettuce and others.
var spellings = urlparam.Table{
	urlparam.Alias("db", "database virtual_host dbindex"),
	urlparam.Alias("client_name", "connectionName"),
	urlparam.Secret("username", "user"),
	urlparam.Secret("password", "pass"),

	urlparam.Translate("skip_verify", urltls.SkipVerifyNames, goRedisSwitch),
	urlparam.Opposite("skip_verify", urltls.VerifyNames),
	// For a client, Python's CERT_OPTIONAL is the same as CERT_REQUIRED. Their numbers are 1 and 2.
	urlparam.Translate("skip_verify", "ssl_cert_reqs",
		"none=true cert_none=true false=true optional=false cert_optional=false true=false required=false cert_required=false 2=false").
		Otherwise("write required or none"),
	urlparam.Translate("skip_verify", "verifyPeer", "none=true false=true full=false true=false").
		Otherwise("to verify the certificate but not its name, write ssl_check_hostname=false"),
	urlparam.Switch("ssl_check_hostname", "verify_peer_name"),
	urlparam.Translate("tls_verify_node_host", "tls_verify_node_host", goRedisSwitch),
	urlparam.Alias("tls_server_name", "servername sni sslHost"),

	urlparam.Refuse("ssl_password", "give a key that is not encrypted in key=FILE"),
	urlparam.Refuse("ssl_min_version sslProtocols", "TLS 1.2 or newer is used; restrict it further on the server"),
	urlparam.RefuseUnless("ssl_validate_ocsp* checkCertificateRevocation", "false", "revocation is not checked"),
	urlparam.RefuseUnless("startTls", "false", "use the scheme with TLS, such as rediss://"),
	urlparam.Refuse("key_prefix global_keyprefix namespace", "write prefix=NAME"),
	urlparam.Refuse("auth", "write user:password@ before the host"),
	urlparam.Refuse("host port", "write host:port after the scheme"),
}

// goRedisSwitch allows an empty value, as go-redis does.
const goRedisSwitch = "true=true false=false =false"

// foreignTuning is for the pools, retries, timeouts and encodings of other clients.
var foreignTuning = urlparam.Table{
	urlparam.Ignore(`socket_timeout socket_connect_timeout socket_keepalive socket_read_size retry_on_timeout retry_on_error
		health_check_interval max_connections decode_responses encoding encoding_errors charset lib_name lib_version`), // redis-py
	urlparam.Ignore("visibility_timeout fanout_prefix fanout_patterns client_class"), // Celery, Django
	urlparam.Ignore(`family connectTimeout commandTimeout keepAlive noDelay lazyConnect maxRetriesPerRequest enableReadyCheck
		enableOfflineQueue enableAutoPipelining autoResubscribe autoResendUnfulfilledCommands showFriendlyErrorStack`), // ioredis
	urlparam.Ignore("timeout libraryName libraryVersion client_cache"),                                                       // Lettuce, rueidis
	urlparam.Ignore("abortConnect allowAdmin connectRetry syncTimeout asyncTimeout"),                                         // StackExchange.Redis
	urlparam.Ignore("persistent persistent_id read_write_timeout retry_interval tcp_keepalive lazy pool reconnect_attempts"), // PHP, Ruby
	urlparam.Ignore("idle_check_frequency"),                                                                                  // go-redis 8
}

// configureVerification applies the settings for the check of the server's certificate.
func (a *Access) configureVerification(u *driver.URL, s urlparam.Settings) {
	if a.TLS == nil {
		for _, setting := range []string{"skip_verify", "ssl_check_hostname", "tls_verify_node_host", "tls_server_name"} {
			name := s.Name(setting)
			if isDefault := name == setting && s.Off(setting); s.Has(setting) && !isDefault {
				u.Mistake("%s requires TLS: use %ss://", name, a.Plain)
			}
		}
		return
	}
	a.TLS.ServerName = s.Value("tls_server_name")
	if a.TLS.ServerName != "" || s.On("tls_verify_node_host") {
		a.hosts = nil // see isLearned
	}
	switch skip := s.On("skip_verify"); {
	case skip && a.TLS.RootCAs != nil:
		u.Mistake("%s would disable ca: remove one", s.Name("skip_verify"))
	case skip && s.On("ssl_check_hostname"):
		u.Mistake("%s would disable %s: remove one", s.Name("skip_verify"), s.Name("ssl_check_hostname"))
	case s.On("tls_verify_node_host") && (skip || s.Off("ssl_check_hostname") || a.TLS.ServerName != ""):
		u.Mistake("tls_verify_node_host conflicts with another parameter for the check of the host name: remove one")
	case skip:
		a.TLS.InsecureSkipVerify = true //nolint:gosec // the URL asks for it
	case s.Off("ssl_check_hostname"):
		urltls.VerifyChainOnly(a.TLS)
	}
}
