package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

var errNoStore = errors.New("missing store URL")

// storeURL returns url, or LOCK_URL, or the store of an enclosing run. It refuses what looks
// like a URL that got lost on its way, since another store would exclude nobody.
func storeURL(cmd *cobra.Command, url string) (string, error) {
	source, given := "--url", url != "" || cmd.Flags().Changed("url")
	if !given {
		source = "LOCK_URL"
		url, given = os.LookupEnv(source)
	}
	if driver.TrimURL(url) != "" {
		return url, nil
	}
	// An enclosing run hides a LOCK_URL with a password, so there "$LOCK_URL" is empty.
	if given && os.Getenv(hiddenURLEnv) == "" {
		return "", misuse{cmd, fmt.Errorf("%s is empty: expected a store URL, such as redis://host:6379", source)}
	}
	if url, err := parentURL(); url != "" || err != nil {
		return url, err
	}
	if name := strayParameter(os.Environ()); name != "" {
		return "", misuse{cmd, fmt.Errorf("LOCK_URL is not set, but the variable %q is, as if the shell had split a URL at '&': put the URL in quotes, or pass --url", name)}
	}
	return "", misuse{cmd, fmt.Errorf("%w: set LOCK_URL, or pass --url redis://host:6379 (or --url file:// for this host only)", errNoStore)}
}

// parameterName matches the parameters of the stores' URLs, and the usual ones of their clients.
var parameterName = regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
	ttl grace max_hold min_hold owner token_base renew prefix ca cert key
	acl tick leading_slash table context kubeconfig server
	addr client_name cluster db eviction fencing master_name max_retries max_ttl protocol quarantine
	raw_keys replicas sentinel\w* skip_verify user username password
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

// strayParameter returns a variable that is named like a URL parameter, or "". A shell reads
// "LOCK_URL=redis://host?prefix=shop&ttl=15s interlock" as two commands, and the second has
// only the variable ttl.
func strayParameter(env []string) string {
	for _, v := range env {
		if name, _, _ := strings.Cut(v, "="); parameterName.MatchString(name) {
			return name
		}
	}
	return ""
}

// openStore opens one store, also during a move.
func openStore(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error) {
	return stores{url: url}.connect(ctx, opts...)
}

// holdParams are the URL parameters that change how long a lock lasts. bench and torture
// decide that themselves.
var holdParams = []string{"grace", "max_hold", "min_hold", "renew"}

// withoutParams validates the Locker's parameters in url, and removes the named ones.
func withoutParams(url string, names ...string) (string, error) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // Open parses, but does not dial
	if _, err := lock.Open(ctx, url); errors.Is(err, lock.ErrInvalid) {
		return "", err
	}
	base, query, _ := strings.Cut(driver.TrimURL(url), "?")
	kept := slices.DeleteFunc(strings.Split(query, "&"), func(param string) bool {
		name, _, _ := strings.Cut(param, "=")
		return slices.Contains(names, name)
	})
	return strings.TrimSuffix(base+"?"+strings.Join(kept, "&"), "?"), nil
}
