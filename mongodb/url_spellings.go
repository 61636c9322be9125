package mongodb

import (
	"slices"
	"strings"

	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// passedOptions reach the driver, which parses their values. It would ignore a name with a typo.
var passedOptions = strings.Fields(`appName authMechanism authMechanismProperties authSource compressors connect
	connectTimeoutMS directConnection heartbeatFrequencyMS loadBalanced localThresholdMS maxConnecting maxPoolSize replicaSet
	serverMonitoringMode serverSelectionTimeoutMS tls tlsDisableOCSPEndpointCheck tlsDisableCertificateRevocationCheck
	zlibCompressionLevel zstdCompressionLevel`)

// spellings has the options of all MongoDB drivers and tools, with their former names.
var spellings = slices.Concat(urlparam.Table{
	urlparam.Secret("authMechanismProperties", ""),
	urlparam.Alias("authSource", "authenticationDatabase"),
	urlparam.Alias("heartbeatFrequencyMS", "heartbeatIntervalMS"),
	urlparam.Switch("directConnection", ""),
	urlparam.Switch("loadBalanced", ""),
	urlparam.Translate("connect", "connect", "direct=direct automatic=automatic replicaset=automatic true=automatic false=automatic"),

	urlparam.Switch("tls", "ssl"),
	urlparam.Switch("tlsInsecure", urltls.SkipVerifyNames),
	urlparam.Switch("tlsAllowInvalidCertificates", "sslAllowInvalidCertificates"),
	urlparam.Opposite("tlsAllowInvalidCertificates", "sslValidate sslVerifyCertificate "+urltls.VerifyNames),
	urlparam.Translate("tlsAllowInvalidCertificates", "ssl_cert_reqs", "cert_none=true cert_optional=false cert_required=false"),
	urlparam.Switch("tlsAllowInvalidHostnames", "sslAllowInvalidHostnames sslInvalidHostNameAllowed"),
	urlparam.Opposite("tlsAllowInvalidHostnames", "ssl_match_hostname"),
	urlparam.Switch("tlsDisableOCSPEndpointCheck", ""),
	urlparam.Switch("tlsDisableCertificateRevocationCheck", ""),
	urlparam.Alias("tlsCertificateKeyFile", "sslClientCertificateKeyFile sslPEMKeyFile"),
	urlparam.Secret("tlsCertificateKeyFilePassword", "sslClientCertificateKeyPassword sslPEMKeyPassword"),

	// These are for an application's own queries and pool, whose URL may be used as it is.
	urlparam.Ignore(`w journal j fsync safe wtimeout wtimeoutMS readConcern readConcernLevel readPreference readPreferenceTags slaveOk
		maxStaleness maxStalenessSeconds secondaryAcceptableLatencyMS retryReads retryWrites maxAdaptiveRetries enableOverloadRetargeting
		timeoutMS socketTimeoutMS socketCheckIntervalMS heartbeatTimeoutMS minHeartbeatFrequencyMS serverSelectionTryOnce
		waitQueueTimeoutMS waitQueueMultiple waitQueueSize poolSize minPoolSize maxIdleTimeMS maxLifeTimeMS uuidRepresentation`),
	urlparam.Ignore(`useNewUrlParser useUnifiedTopology autoReconnect reconnectTries reconnectInterval keepAlive keepAliveInitialDelay noDelay
		family autoSelectFamily* monitorCommands ignoreUndefined`), // Node.js
	urlparam.Ignore("streamType ipv6 tz_aware socketKeepAlive datetime_conversion unicode_decode_error_handler"),               // Java, .NET, Python
	urlparam.Ignore("x-migrations-collection x-transaction-mode x-advisory-lock*"),                                             // golang-migrate
	urlparam.Ignore("3t.uriVersion 3t.connection.name 3t.connectionMode 3t.databases 3t.alwaysShow* 3t.defaultColor 3t.group"), // Studio 3T

	urlparam.RefuseUnless("3t.sslTlsVersion", "tls", "TLS 1.2 or newer is used; restrict it further on the server"),
	urlparam.RefuseUnless("3t.ssh* 3t.proxy* proxyHost proxyPort proxyUsername proxyPassword", "false", "open a tunnel, and give its address with directConnection=true"),
	urlparam.Refuse("3t.*", "remove it, and name the files for TLS in tlsCAFile and tlsCertificateKeyFile"),
	urlparam.RefuseUnless("gssapiServiceName", "mongodb", "write authMechanismProperties=SERVICE_NAME:name"),
	urlparam.Refuse("ssl_pem_passphrase sslPass", "write tlsCertificateKeyFilePassword"),
	urlparam.Refuse("user username password database dbName", "write mongodb://user:password@host/database"),
}, urltls.Spellings("tlsCAFile", "tlsCertificateFile", "tlsPrivateKeyFile"), inAnyCase(passedOptions...))

const srvSuffixOption = "srvAllowedHostsSuffix"

var srvSpellings = inAnyCase("srvMaxHosts", "srvServiceName", srvSuffixOption)

func inAnyCase(names ...string) urlparam.Table {
	var t urlparam.Table
	for _, name := range names {
		t = append(t, urlparam.Alias(name, ""))
	}
	return t
}
