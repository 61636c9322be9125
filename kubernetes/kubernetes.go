// Package kubernetes keeps locks in coordination.k8s.io Leases, over k8s.io/client-go. Unlike
// client-go's leader election, it gives fencing tokens.
//
//	locker, err := lock.Open(ctx, "kubernetes://shop")
//
// # How it works
//
// Each lock is a Lease, which shows its holder in "kubectl get lease". An annotation has the
// holders and waiters, and when each expires on the API server's clock. It is changed by an
// update that compares the resourceVersion. Tokens follow the resourceVersion, so deleting
// a Lease does not set them back.
//
// Each write stores the whole Lease in the cluster's etcd. So while a Locker writes more than
// 16 MiB a minute, its new holders wait, and TryAcquire returns ErrUnavailable.
//
// # How it waits
//
// Waiters queue in the Lease, and watch it.
//
// # What breaks it
//
// API servers whose clocks differ or jump forward, and deleting a held Lease, can give a lock
// two holders. Restoring etcd sets tokens back. docs/backends/kubernetes.md says more, and
// has the Role that a Locker needs.
//
// # URL and options
//
//	kubernetes://namespace    the namespace is optional
//
//	prefix=interlock          see Options.Prefix
//	kubeconfig=PATH           default: $KUBECONFIG, ~/.kube/config, or the pod's service account
//	context=NAME              of the kubeconfig
//	server=https://HOST:PORT  replaces the API server's address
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
	// Namespace has the Leases. It is required.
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
