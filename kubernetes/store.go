package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	coordination "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/httpconn"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// store is the lease store on Leases, with its checks for "interlock doctor".
type store struct {
	*lease.Store
	leases *leases
}

var _ contract.Limited = (*store)(nil)

// leases implements [lease.Backend] and its optional interfaces.
type leases struct {
	*conn
	namespace string
	budget    budget
}

// newStore owns c, and closes it after an error.
func newStore(ctx context.Context, c *conn, o Options) (driver.Store, error) {
	if c.client.Get().URL().Scheme == "https" {
		urltls.LoadSystemCAs(ctx, httpconn.TLSConfig(c.transport))
	}
	l := &leases{conn: c, namespace: o.Namespace}
	err := lease.CheckPrefix(o.Prefix)
	switch {
	case err != nil:
	case !isNamespace(o.Namespace):
		err = fmt.Errorf("%w: %.70q is not the name of a namespace", lock.ErrInvalid, o.Namespace)
	case contract.IsReadOnly(ctx):
		err = l.checkServer(ctx)
	default:
		err = l.checkRights(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return &store{leases: l, Store: lease.New(l, lease.Config{
		Traits: driver.Traits{
			Guarantees: driver.Guarantees{
				Backend: "kubernetes", Fencing: driver.FencingConsensus, MinTTL: 2 * time.Second,
				Survives: driver.FaultRestart | driver.FaultServer | driver.FaultPartition,
			},
			Slack: 100 * time.Millisecond, TTLStep: time.Second, Calls: 16,
		},
		Prefix: o.Prefix, Location: o.Namespace, Resolution: time.Second, Parallel: 4,
	})}, nil
}

func (l *leases) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	var object coordination.Lease
	now, err := l.do(ctx, l.request(http.MethodGet, l.namespace).Name(leaseName(keys[0])), &object)
	if err != nil && !isMissingLease(err) {
		return nil, l.classifyError(err, "get")
	}
	s, err := snapshot(&object, now)
	return []lease.Snapshot{s}, l.monitor.Doubt(err)
}

// snapshot takes an empty object for a Lease that does not exist.
func snapshot(object *coordination.Lease, now time.Time) (s lease.Snapshot, err error) {
	if now.IsZero() {
		return s, errNoDate
	}
	s = lease.Snapshot{Key: object.Annotations[annotationKey], Data: object.Annotations[annotationRecord], Now: now}
	if object.UID == "" {
		return s, nil
	}
	if s.Floor, err = strconv.ParseInt(object.ResourceVersion, 10, 64); err != nil {
		return s, fmt.Errorf("%w: resourceVersion %.40q is not a number", lock.ErrUnsupported, object.ResourceVersion)
	}
	s.Version = versionOf(object)
	return s, nil
}

// versionOf includes the UID: without it, an update of a deleted Lease would create it again.
func versionOf(object *coordination.Lease) string {
	return string(object.UID) + "/" + object.ResourceVersion
}

func (l *leases) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	object := newLease(&changes[0])
	request, verb := l.request(http.MethodPost, l.namespace), "create"
	if object.UID != "" {
		request, verb = l.request(http.MethodPut, l.namespace).Name(object.Name), "update"
	}
	var stored coordination.Lease
	now, err := l.do(ctx, request.Body(object), &stored)
	switch {
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err), verb == "update" && isMissingLease(err):
		return nil, lease.ErrConflict
	case err != nil:
		return nil, l.classifyError(err, verb)
	}
	l.budget.spend(stored.Size())
	return []lease.Receipt{{Version: versionOf(&stored), Now: now}}, nil
}

// maxShown is how many holders the Lease's spec names.
const maxShown = 3

// newLease fills the spec in for people. Lockers read only the annotation.
func newLease(c *lease.Change) *coordination.Lease {
	uid, resourceVersion, _ := strings.Cut(c.Version, "/")
	object := &coordination.Lease{ObjectMeta: metav1.ObjectMeta{
		Name: leaseName(c.Key), UID: types.UID(uid), ResourceVersion: resourceVersion,
		Labels:      map[string]string{labelPrefix: prefixLabel(c.Key), labelKeepUntil: strconv.FormatInt(c.KeepUntil.Unix(), 10)},
		Annotations: map[string]string{annotationKey: c.Key, annotationRecord: c.Data},
	}}
	if len(c.Holders) == 0 {
		return object
	}
	var owners []string
	for i := range min(len(c.Holders), maxShown) {
		owners = append(owners, c.Holders[i].Owner)
	}
	if len(c.Holders) > maxShown {
		owners = append(owners, fmt.Sprintf("and %d more", len(c.Holders)-maxShown))
	}
	first := &c.Holders[0]
	object.Spec = coordination.LeaseSpec{
		HolderIdentity:       new(strings.Join(owners, ", ")),
		LeaseDurationSeconds: new(int32((first.TTL + 999) / 1000)),
		RenewTime:            new(metav1.NewMicroTime(time.UnixMilli(first.Until - first.TTL))),
	}
	return object
}

func (l *leases) Close() error {
	l.close()
	return nil
}
