package urltypo

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// selectors are the parameters whose text selects the locks, in all spellings of our stores, and in
// those that other stores are likely to have.
var selectors = strings.Fields(`prefix lockprefix table collection database dbname namespace ns
	sentinel mastername masterset sentinelmasterid
	endpoint endpointurl endpointoverride awsendpoint awsendpointurl s3endpoint fss3aendpoint server
	keyprefix bucket keyspace chroot folder directory dir path`)

var withoutSeparators = strings.NewReplacer("_", "", "-", "", ".", "")

func selectsLocks(name string) bool {
	return slices.Contains(selectors, withoutSeparators.Replace(strings.ToLower(name)))
}

// TestPrefix begins the random end of a prefix in a URL of package storetest.
const TestPrefix = "storetest-"

// IsTestPrefix reports whether a second prefix in the URL is meant to follow this one. Any other would
// be a mistake.
var IsTestPrefix = regexp.MustCompile(TestPrefix + `[a-z2-7]{12}$`).MatchString

// IsParameter reports whether name is a parameter of some store's URL, or a usual one of its clients.
func IsParameter(name string) bool { return knownNames().MatchString(name) }

var knownNames = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
		ttl grace max_hold min_hold max_wait owner token_base renew
		prefix ca cert key
		acl tick sasl keytab ccache krb5_conf server_principal leading_slash table namespace database context kubeconfig server
		addr client_name cluster db eviction fencing master_name max_retries max_ttl protocol quarantine
		abortConnect raw_keys replicas sentinel\w* skip_verify user username password
		application_name channel_binding connection_limit dbname default_query_exec_mode
		default_transaction_read_only gssencmode host hostaddr keepalives\w* lock_max_waiters lock_prefix
		options passfile pgbouncer port require_auth requirepeer role schema search_path service servicefile
		synchronous_commit target_session_attrs timezone
		charset collation loc parseTime serverTimezone socket sql_mode time_zone tls unix_socket useSSL
		endpoint kmskeyid path_style profile region ssetype
		appName authMechanism\w* authSource collection compressors directConnection journal loadBalanced
		m(ax|in)PoolSize readConcernLevel readPreference\w* replicaSet retry(Reads|Writes) srv[A-Z]\w+ tls[A-Z]\w+ w [a-z]\w+MS
		amp use_path_style s3ForcePathStyle force_path_style forcePathStyle disable_https disableSSL endpoint_url
		kms_key_id awssdk fips dualstack wtimeout master_set verifyPeer clientName virtual_host health_check_interval
		socket_\w+ cacert tls_\w+ requireSSL verifyServerCertificate channelBinding targetServerType
		pool_\w+ ssl\w* timeout [a-z]+(_t|T)imeout`), "|") + `)$`)
})
