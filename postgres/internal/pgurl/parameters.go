package pgurl

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// suggested are passed to pgx, and listed in the error for an unknown parameter.
var suggested = strings.Fields(`sslmode sslrootcert sslcert sslkey sslsni sslnegotiation channel_binding
	require_auth connect_timeout application_name target_session_attrs passfile service servicefile`)

// pgxParameters are the other parameters that pgx and pgxpool parse.
var pgxParameters = strings.Fields(`sslcertmode krbsrvname krbspn min_protocol_version max_protocol_version
	default_query_exec_mode statement_cache_capacity description_cache_capacity
	pool_max_conns pool_min_conns pool_min_idle_conns pool_max_conn_lifetime pool_max_conn_lifetime_jitter
	pool_max_conn_idle_time pool_health_check_period pool_ping_timeout`)

// serverSettings are sent to the server at login. Any other setting can go in options.
var serverSettings = strings.Fields(`search_path timezone datestyle intervalstyle client_encoding
	client_min_messages bytea_output standard_conforming_strings row_security default_tablespace
	default_text_search_config lc_messages lc_monetary lc_numeric lc_time jit work_mem maintenance_work_mem
	temp_buffers temp_file_limit effective_cache_size random_page_cost max_parallel_workers_per_gather
	enable_seqscan enable_nestloop deadlock_timeout log_statement log_min_duration_statement`)

// reservedTimeouts and reservedSettings never reach the server. The store sets them itself, or
// they would disable one of its checks: default_transaction_read_only=off hides a switchover,
// and another role may not terminate the user's broken sessions.
var (
	reservedTimeouts = strings.Fields(`statement_timeout lock_timeout transaction_timeout idle_session_timeout
		idle_in_transaction_session_timeout client_connection_check_interval tcp_user_timeout
		tcp_keepalives_idle tcp_keepalives_interval tcp_keepalives_count`)
	reservedSettings = strings.Fields(`synchronous_commit default_transaction_read_only default_transaction_isolation
		default_transaction_deferrable plan_cache_mode exit_on_error extra_float_digits role`)
)

// spellings has the settings of other clients that select the server or affect security.
var spellings = append(urltls.Spellings("sslrootcert", "sslcert", "sslkey"),
	urlparam.Alias("user", "username"),
	urlparam.Alias("sslmode", ""),
	urlparam.Alias("sslnegotiation", ""),
	urlparam.Alias("channel_binding", ""),
	urlparam.Alias("require_auth", ""),
	urlparam.Alias("target_session_attrs", ""),
	urlparam.Translate("target_session_attrs", "targetServerType", "primary=primary master=primary preferprimary=primary any=any").
		Otherwise("use target_session_attrs=primary"),

	urlparam.RefuseUnless("gssencmode", "disable prefer allow", "pgx has no GSSAPI encryption, so use one of: disable, prefer"),
	urlparam.Refuse("requirepeer", "pgx does not check the owner of a socket"),
	urlparam.RefuseUnless("replication", "false", "locks need an ordinary connection"),
	urlparam.Refuse("sslfactory* sslhostnameverifier sslinline useSSL tls trustServerCertificate "+urltls.SkipVerifyNames+" "+urltls.VerifyNames,
		"use sslmode and sslrootcert"),
	urlparam.Refuse("socket socketPath socket_dir unix_socket socketFactory cloudSqlInstance", "write host=/directory for a Unix socket"),
	urlparam.Refuse("endpoint project", "write options=endpoint%3DNAME"),
	urlparam.Refuse("schema_search_path", "write search_path"),
)

// ignored has the reserved settings, and those that tune other clients.
var ignored = urlparam.Table{
	urlparam.IgnoreNumber(strings.Join(reservedTimeouts, " ")),
	urlparam.Ignore(strings.Join(reservedSettings, " ")),

	urlparam.IgnoreNumber("keepalives keepalives_idle keepalives_interval keepalives_count sslcompression"),                                         // libpq
	urlparam.IgnoreNumber("connection_limit pool_timeout socket_timeout statement_cache_size max_connection_lifetime max_idle_connection_lifetime"), // Prisma
	urlparam.IgnoreNumber("prepared_statement_cache_size prepare_threshold command_timeout pool"),                                                   // SQLAlchemy's drivers, Rails
	urlparam.IgnoreNumber("connectTimeout loginTimeout"),                                                                                            // JDBC

	urlparam.Ignore("fallback_application_name load_balance_hosts gsslib gssdelegation"),                            // libpq
	urlparam.Ignore("binary_parameters disable_prepared_binary_result prefer_simple_protocol statement_cache_mode"), // lib/pq, pgx 4
	urlparam.Ignore("timeout dial_timeout read_timeout write_timeout"),                                              // bun
	urlparam.Ignore("x-migrations-table* x-statement-timeout x-multi-statement* x-lock-strategy x-lock-table"),      // golang-migrate
	urlparam.Ignore("pgbouncer supa workaround pool_mode"),                                                          // Prisma, Supabase
	urlparam.Ignore(`uselibpqcompat query_timeout connectionTimeoutMillis idleTimeoutMillis keepAlive keepAliveInitialDelayMillis
		max min max_lifetime prepare fetch_types`), // Node.js
	urlparam.Ignore(`async_fallback pool_size max_overflow pool_recycle pool_pre_ping min_size max_size max_queries
		max_cached_statement_lifetime max_inactive_connection_lifetime conn_max_age conn_health_checks atomic_requests`), // Python
	urlparam.Ignore(`encoding reconnect checkout_timeout idle_timeout reaping_frequency prepared_statements statement_limit
		advisory_locks min_messages charset serverVersion`), // Rails, Doctrine
	urlparam.Ignore(`ApplicationName tcpKeepAlive tcpNoDelay reWriteBatchedInserts stringtype assumeMinServerVersion
		autosave cleanupSavepoints binaryTransfer* cancelSignalTimeout defaultRowFetchSize hostRecheckSeconds loggerLevel
		logServerErrorDetail logUnclosedConnections preferQueryMode preparedStatementCache* receiveBufferSize sendBufferSize
		sslResponseTimeout useUnicode characterEncoding`), // JDBC
}

func (s *Settings) readParameters(u *driver.URL, spelled urlparam.Settings) {
	for _, name := range suggested {
		s.set(name, cmp.Or(spelled.Value(name), u.Str(name, "")))
	}
	for _, name := range u.Unread() {
		switch setting := strings.ToLower(name); {
		case name == "options":
			s.set(name, filterOptions(u.Secret(name)))
			s.role = cmp.Or(s.role, optionValue(u.Secret(name), "role"))
		case slices.Contains(pgxParameters, name), slices.Contains(serverSettings, setting):
			s.set(setting, u.Str(name, ""))
		default:
			s.readRoleOrSchema(u, name)
		}
	}
	ignored.Read(u)
}

// option matches one argument in options, and captures the name if it is a setting.
var option = regexp.MustCompile(`(?s)(?:-c\s*|--)([\w.-]+)=(?:\\.|\S)*|(?:\\.|\S)+`)

// formEncoded undoes the '+' that SQLAlchemy and url.Values write between arguments.
var formEncoded = strings.NewReplacer("+-c+", " -c ", "-c+", "-c ", "+-", " -")

func settingName(typed string) string { return strings.ReplaceAll(strings.ToLower(typed), "-", "_") }

// filterOptions removes the reserved settings from libpq's options.
func filterOptions(options string) string {
	var kept []string
	for _, m := range option.FindAllStringSubmatch(formEncoded.Replace(options), -1) {
		name := settingName(m[1])
		if !slices.Contains(reservedTimeouts, name) && !slices.Contains(reservedSettings, name) && !strings.HasPrefix(name, "interlock.") {
			kept = append(kept, m[0])
		}
	}
	return strings.Join(kept, " ")
}
