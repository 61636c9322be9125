package urltls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"sync"

	"github.com/interlock-go/lock/internal/base/await"
)

// LoadSystemCAs loads the system's CAs if config, which is nil without TLS, may need them.
// A store calls it before it starts a timeout for connecting. Otherwise Go loads them inside the
// first handshake, which can take seconds in a process with a CPU limit.
//
// It returns early if ctx ends. The caller's next step reports that, or a failure to load.
func LoadSystemCAs(ctx context.Context, config *tls.Config) {
	if mayUseSystemCAs(config) {
		_ = await.Err(ctx, loadSystemCAs)
	}
}

// loadSystemCAs drops the pool, which package x509 keeps. In a tls.Config it would hide a later
// call of SetFallbackRoots.
var loadSystemCAs = sync.OnceValue(func() error {
	_, err := x509.SystemCertPool()
	return err
})

func mayUseSystemCAs(config *tls.Config) bool {
	if config == nil || config.RootCAs != nil {
		return false
	}
	hasVerifier := config.VerifyConnection != nil || config.VerifyPeerCertificate != nil // as for sslmode=verify-ca
	return !config.InsecureSkipVerify || hasVerifier
}
