package mysql

import (
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

const writeSSLMode = "write ssl-mode=DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY"

// spellings has the settings of JDBC, Prisma, PyMySQL, mysql2 and others.
var spellings = append(urltls.Spellings("ca", "cert", "key"),
	urlparam.Secret("user", "username"),
	urlparam.Secret("password", "passwd"),
	urlparam.Alias("socket", "unix_socket socketPath"),

	urlparam.Translate("ssl-mode", "ssl-mode", `disabled=DISABLED disable=DISABLED none=DISABLED preferred=PREFERRED prefer=PREFERRED
		required=REQUIRED require=REQUIRED trust=REQUIRED verify_ca=VERIFY_CA verify-ca=VERIFY_CA verifyca=VERIFY_CA
		verify_identity=VERIFY_IDENTITY verify-identity=VERIFY_IDENTITY
		verify_full=VERIFY_IDENTITY verify-full=VERIFY_IDENTITY verifyfull=VERIFY_IDENTITY`).Otherwise(writeSSLMode),
	urlparam.Translate("ssl-mode", "sslaccept", "strict=VERIFY_IDENTITY accept_invalid_certs=REQUIRED"),
	urlparam.Translate("ssl", "ssl useSSL", `true=true false=false {"rejectunauthorized":true}=verified {"rejectunauthorized":false}=unverified`).
		Otherwise(writeSSLMode),
	urlparam.Opposite("ssl", "ssl_disabled"),
	urlparam.Switch("requireSSL", ""),
	urlparam.Switch("ssl_verify_cert", "verifyServerCertificate"),
	urlparam.Opposite("ssl_verify_cert", "trustServerCertificate"),
	urlparam.Switch("ssl_verify_identity", "ssl_check_hostname ssl_verify_server_cert"),
	urlparam.Alias("tls-version", "tlsVersions enabledTLSProtocols enabledSslProtocolSuites"),
	urlparam.Alias("allowPublicKeyRetrieval", ""),

	urlparam.Refuse(urltls.SkipVerifyNames+" "+urltls.VerifyNames+" x-tls-*", writeSSLMode+", and name the files in ca, cert and key"),
	urlparam.Refuse("sslpassword ssl_key_password", "give a key that is not encrypted in key=FILE"),
	urlparam.Refuse("serverRSAPublicKeyFile server_public_key*", "use TLS with mysqls://"),
	urlparam.Refuse("auth_plugin defaultAuthenticationPlugin authenticationPlugins", "the server chooses the plugin; for mysql_clear_password write allowCleartextPasswords=true"),
	urlparam.Refuse("sessionVariables init_command", "give each variable as a parameter, as in sql_mode=ANSI"),
	urlparam.Refuse("host port database db dbname read_default_file", "write mysql://user:password@host:port/database"),
	urlparam.Refuse("socketFactory cloudSqlInstance", "connect to the proxy's address, or write socket=/path"),
)

// foreignTuning is for the pools, timeouts and conversions of other MySQL clients.
var foreignTuning = urlparam.Table{
	urlparam.Ignore(`allowMultiQueries autoReconnect autoReconnectForPools maxReconnects initialTimeout failOverReadOnly characterEncoding
		characterSetResults connectionCollation connectTimeout socketTimeout tcpKeepAlive tcpNoDelay rewriteBatchedStatements
		serverTimezone connectionTimeZone forceConnectionTimeZoneToSession preserveInstants useTimezone useUnicode zeroDateTimeBehavior
		useJDBCCompliantTimezoneShift useLegacyDatetimeCode cachePrepStmts prepStmtCacheSize prepStmtCacheSqlLimit useServerPrepStmts
		useLocalSessionState cacheResultSetMetadata cacheServerConfiguration elideSetAutoCommits maintainTimeStats useCursorFetch
		defaultFetchSize useCompression useAffectedRows tinyInt1isBit yearIsDateType nullCatalogMeansCurrent nullNamePatternMatchesAll
		useInformationSchema useOldAliasMetadataBehavior jdbcCompliantTruncation createDatabaseIfNotExist permitMysqlScheme
		allowLoadLocalInfile allowUrlInLocalInfile autoDeserialize`), // JDBC
	urlparam.Ignore("connection_limit pool_timeout statement_cache_size max_connection_lifetime max_idle_connection_lifetime schema"), // Prisma
	urlparam.Ignore(`timezone dateStrings supportBigNumbers bigNumberStrings decimalNumbers multipleStatements namedPlaceholders
		waitForConnections queueLimit maxIdle idleTimeout acquireTimeout enableKeepAlive keepAliveInitialDelay`), // mysql2 for Node.js
	urlparam.Ignore("read_timeout write_timeout binary_prefix local_infile use_pure program_name pool_size pool_recycle pool_pre_ping conn_max_age"), // Python
	urlparam.Ignore("encoding pool reconnect checkout_timeout reaping_frequency prepared_statements advisory_locks serverVersion"),                   // Rails, Doctrine
	urlparam.Ignore("x-migrations-table x-no-lock x-statement-timeout"),                                                                              // golang-migrate
}
