package urltls

import (
	"slices"

	"github.com/interlock-go/lock/internal/storekit/urlparam"
)

// Names that clients of any store have for a switch.
const (
	EnableNames     = "tls ssl use_tls use_ssl secure"
	SkipVerifyNames = "skip_verify insecure_skip_verify insecure_skip_tls_verify tls_skip_verify tls_insecure_skip_verify tls_insecure ssl_insecure no_verify_ssl"
	VerifyNames     = "ssl_verify verify_ssl tls_verify reject_unauthorized"
)

// Spellings returns the rules for the files of TLS, given a store's own names for them.
func Spellings(ca, cert, key string) urlparam.Table {
	return urlparam.Table{
		urlparam.Alias(ca, `ca ca_cert ca_file ca_cert_file ca_bundle ssl_ca ssl_ca_cert ssl_ca_certs ssl_ca_file ssl_root_cert
			tls_ca tls_ca_cert tls_ca_file tls_ca_cert_file trusted_ca_file sslCertificateAuthorityFile serverSslCert`),
		urlparam.Alias(cert, "cert cert_file ssl_cert ssl_cert_file tls_cert tls_cert_file"),
		urlparam.Alias(key, "key key_file ssl_key ssl_key_file tls_key tls_key_file"),
		urlparam.Refuse("ssl_ca_path ssl_ca_data trustStore* ssl.trustStore* trustCertificateKeyStore*", "name one PEM file with the CAs in "+ca),
		urlparam.Refuse("sslidentity keyStore* ssl.keyStore* clientCertificateKeyStore*", "use "+cert+" and "+key+" with PEM files"),
		urlparam.Refuse("ssl_crl* tls_crl*", "revocation lists are not checked"),
		urlparam.Refuse("ssl_cipher* tls_cipher* enabledSSLCipherSuites", "restrict the ciphers on the server"),
	}
}

// AlwaysVerify has the rules for a store that cannot skip the check of the server's certificate.
// To ask for that check turns on the switch tls.
var AlwaysVerify = urlparam.Table{
	urlparam.RefuseUnless(SkipVerifyNames, "false", alwaysVerified),
	urlparam.Translate("tls", VerifyNames, "true=true").Otherwise(alwaysVerified),
}

const alwaysVerified = "the server's certificate is always verified, so name its CA with ca=FILE"

// schemeSpellings is for the stores whose scheme selects TLS.
var schemeSpellings = slices.Concat(Spellings("ca", "cert", "key"), AlwaysVerify, urlparam.Table{
	urlparam.Switch("tls", EnableNames),
	urlparam.Opposite("tls", "insecure_transport"),
})
