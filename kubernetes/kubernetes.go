// Package kubernetes keeps locks in coordination.k8s.io Leases. Unlike client-go's leader
// election, it gives fencing tokens. Importing the package lets [lock.Open] take its URLs, and
// [New] takes your own client instead.
//
//	locker, err := lock.Open(ctx, "kubernetes://shop")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// The service account needs the verbs get, list, watch, create, update and delete on the
// namespace's leases.
//
// Each acquisition, renewal and release is a write to the cluster's etcd. The store suits a
// few hundred held locks and tens of acquisitions a second, so do not take a lock per request.
// While a Locker writes more than 16 MiB a minute, Acquire waits and TryAcquire returns
// [lock.ErrUnavailable].
//
// A lock can get a second holder if somebody deletes its Lease, or if the clocks of the API
// servers differ or jump forward. Restoring etcd sets tokens back.
//
// # URL
//
//	kubernetes://namespace    default: that of the pod, or else of the kubeconfig's context
//
//	prefix=interlock          see Options.Prefix
//	kubeconfig=PATH           default: $KUBECONFIG, ~/.kube/config, or the pod's service account
//	context=NAME              of the kubeconfig
//	server=https://HOST:PORT  replaces the API server's address
//
// A URL may also have the parameters of [lock.Open], such as ttl. The TTL is from 2 s to
// 30 days, in whole seconds.
//
// The manual has the Role, limits, maintenance and errors:
// https://github.com/interlock-go/lock/blob/main/docs/backends/kubernetes.md
package kubernetes

import (
	"context"
	"fmt"

	"k8s.io/client-go/rest"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
)

// Options are the settings of the store.
type Options struct {
	// Namespace is where the Leases are kept. It is required, and must exist.
	Namespace string

	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes.
	Prefix string
}

// Client is what a clientset's CoordinationV1 method returns.
type Client interface {
	RESTClient() rest.Interface
}

// New returns a Locker that shares the connections and credentials of client, but not its
// rate limit. Within ctx it checks the namespace and the user's rights: if one is missing,
// the error is [lock.ErrRefused], with the remedy.
//
// Use a TTL of 90 s or more: client-go may keep a dead connection for 45 s, and a rotated
// token for 50 s. It also does not follow a host name that has moved, and must reconnect after
// a timeout. A Locker from a URL has none of these limits. A fake clientset is refused.
//
//	locker, err := kubernetes.New(ctx, clientset.CoordinationV1(), kubernetes.Options{Namespace: "shop"})
func New(ctx context.Context, client Client, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New].
func NewBackend(ctx context.Context, client Client, o Options) (driver.Store, error) {
	if ctx == nil || client == nil {
		return nil, fmt.Errorf("kubernetes: %w: nil context or client", lock.ErrInvalid)
	}
	c, err := connFromClient(client)
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	s, err := newStore(ctx, c, o)
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	return s, nil
}
