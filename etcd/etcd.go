// Package etcd keeps distributed locks in etcd 3.4 or newer. With three or more members, locks
// survive the loss of a minority. Fencing tokens have the strongest level, [lock.FencingConsensus].
//
//	import _ "github.com/interlock-go/lock/etcd"
//
//	locker, err := lock.Open(ctx, "etcd://h1:2379,h2:2379,h3:2379")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// To use your own client, call [New].
//
// A lock can have two holders, and tokens can go backwards, after a snapshot is restored or most
// members lose their disks. Set token_base well above your storage's highest token before you go on.
// Enable auto-compaction on the servers, or every acquisition takes space for ever.
//
// # URL
//
//	etcd://user:password@h1:2379,h2,h3?prefix=shop    the default port is 2379
//	etcds://…                                         the same over TLS
//
// The user needs readwrite on the keys under [Options.Prefix]. For TLS, ca, cert and key name PEM
// files. The parameters of [lock.Open] apply too.
//
// The TTL is in whole seconds, from 2 s (more with a long election timeout) to 30 days, and cannot
// change while a lock is held. A Locker can use at most four different TTLs at a time.
//
// The manual has the servers' settings, maintenance and troubleshooting:
// https://github.com/interlock-go/lock/blob/main/docs/backends/etcd.md
package etcd

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/base/escape"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/connhint"
)

// Options are the settings for [New]. The zero value is ready to use.
type Options struct {
	// Prefix is the first part of each key, before a slash; "interlock" if empty.
	// Letters, digits and -_.:@+=,/ in any order, at most 128 bytes. Lockers
	// exclude each other only under the same Prefix. Slashes at its ends are dropped.
	// In a URL: the path, or the parameter prefix, which keeps a leading slash.
	Prefix string

	// LeadingSlash puts a slash before the Prefix, for a user with rights on a range such as
	// /team/. Lockers with and without it do not exclude each other. In a URL: leading_slash.
	LeadingSlash bool
}

const (
	defaultPrefix = "interlock"
	maxPrefixLen  = 128
	maxTTL        = 30 * 24 * time.Hour
	maxTTLs       = 4
)

func (o *Options) check() error {
	if o.Prefix == "" {
		o.Prefix = defaultPrefix
	}
	if len(o.Prefix) > maxPrefixLen {
		return detail.Errorf(lock.ErrInvalid, "prefix of %d bytes exceeds the maximum of %d", len(o.Prefix), maxPrefixLen)
	}
	if i := escape.IndexEncoded(o.Prefix); i >= 0 {
		return detail.Errorf(lock.ErrInvalid, "invalid character %q in prefix; use letters, digits and -_.:@+=,/", o.Prefix[i:i+1])
	}
	return nil
}

// keyPrefix returns the beginning of every key.
func (o *Options) keyPrefix() string {
	prefix := strings.Trim(o.Prefix, "/") + "/"
	if o.LeadingSlash && prefix != "/" {
		return "/" + prefix
	}
	return prefix
}

// New returns a Locker that uses the caller's client. Close the Locker before the client.
// Within ctx New asks the servers for their shortest lease.
//
// A nil client and bad Options are [lock.ErrInvalid]; servers that do not answer
// are [lock.ErrUnavailable]; etcd's grpc-proxy is [lock.ErrUnsupported].
//
// Set the client's DialKeepAliveTime and DialKeepAliveTimeout, or a silent connection can cost
// locks. If an endpoint leads to another cluster, the Locker accepts no lock from it, but that
// cluster gets the client's login, and its errors can fail a try or end a lock early.
//
// The client does not refresh its Token. Once the servers reject that, calls fail with
// [lock.ErrRefused] and held locks are lost. On etcd 3.4 it may also be unable to repeat a login
// with a password, so use a URL there.
//
// The client does not show its TLS settings. If it trusts the system's CAs, call
// [crypto/x509.SystemCertPool] first: under a CPU limit, loading them can outlast New's timeout.
func New(ctx context.Context, client *clientv3.Client, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	st, err := NewBackend(ctx, client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(st, opts)
}

// NewBackend returns the store that [New] uses, to be wrapped or passed to [lock.New].
func NewBackend(ctx context.Context, client *clientv3.Client, o Options) (driver.Store, error) {
	st, err := storeOnClient(ctx, client, o)
	if err != nil {
		return nil, fmt.Errorf("etcd: %w", connhint.ForClient(err))
	}
	return st, nil
}
