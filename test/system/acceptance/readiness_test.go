//go:build unix

package acceptance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// TestReadiness has fifty Lockers check their store at the same moment, five times.
func TestReadiness(t *testing.T) {
	t.Parallel()
	for store, setup := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, setup, catalog.Options{Rights: []string{"+scan"}}) // which only List needs
			d.AwaitQuarantine(t)
			queues.do(func() { probeFromFiftyPods(t, d) })
			if store == "zookeeper" { // the server deletes a container that its creator found in use, once a minute
				await(t, "the end of the probes' containers", func() bool { return len(probeKeys(t, d)) == 0 })
			} else if left := probeKeys(t, d); len(left) > 0 {
				t.Errorf("the probes have left %q", left)
			}
			if store == "file" {
				return // it has no server
			}

			l := open(t, cmp.Or(d.FencedURL, d.URL))
			must(t, lock.Check(bounded(t), l))
			for i, s := range d.Servers {
				must(t, s.Kill())
				if store == "redlock" && i == 0 { // two probes of one name can now split the vote
					queues.do(func() { probeFromFiftyPods(t, d) })
				}
			}
			if err := lock.Check(bounded(t), l); !errors.Is(err, lock.ErrUnavailable) {
				t.Errorf("without a server: got %v, want ErrUnavailable", err)
			}
		})
	}
}

func probeFromFiftyPods(t *testing.T, d *deployment) {
	operator, err := lock.Open(bounded(t), d.URL)
	must(t, err)
	defer operator.Close()
	var events atomic.Int64
	pods := make([]lock.Locker, 50)
	for i := range pods {
		l, err := lock.Open(bounded(t), cmp.Or(d.FencedURL, d.URL), lock.Observe(func(context.Context, lock.Event) { events.Add(1) }))
		must(t, err)
		defer func() { must(t, l.Close()) }()
		pods[i] = l
	}
	for round := range 5 {
		began := time.Now()
		var probes sync.WaitGroup
		for _, l := range pods {
			probes.Go(func() {
				if err := lock.Check(bounded(t), l); err != nil {
					t.Errorf("round %d: %v", round, err)
				}
			})
		}
		wantNoLocks(t, operator)
		probes.Wait()
		t.Logf("%s: round %d took %v", d.Name, round, time.Since(began).Round(time.Millisecond))
	}
	if events.Load() > 0 {
		t.Errorf("Observers were told of %d events", events.Load())
	}
	must(t, lock.TryDo(bounded(t), pods[0], contract.CheckName(0), func(context.Context, *lock.Handle) error { // as a paused probe would
		wantNoLocks(t, operator)
		for _, l := range pods[1:] {
			must(t, lock.Check(bounded(t), l))
		}
		return nil
	}))
}

func wantNoLocks(t *testing.T, l lock.Locker) {
	t.Helper()
	for e, err := range lock.List(bounded(t), l, "") {
		if !errors.Is(err, lock.ErrUnsupported) { // the store keeps no names
			t.Errorf("List has %+v, %v", e, err)
		}
	}
}

// probeKeys returns what is left of the probes, on a store that keeps nothing of a free lock.
func probeKeys(t *testing.T, d *deployment) (keys []string) {
	var err error
	switch admin := d.Admin.(type) {
	case *catalog.Redis:
		for _, master := range admin.Masters {
			own, err := admin.Client(t, master).Keys(bounded(t), "*").Result()
			must(t, err)
			keys = append(keys, own...)
		}
	case *catalog.Etcd:
		all, err := admin.Client(t).Get(bounded(t), "", clientv3.WithPrefix())
		must(t, err)
		for _, kv := range all.Kvs {
			keys = append(keys, string(kv.Key))
		}
	case *catalog.ZooKeeper:
		client := admin.Client(t)
		defer client.Close()
		must(t, client.AddAuth("digest", []byte(catalog.User+":"+password)))
		keys, _, err = client.Children(admin.Root)
	case nil:
		keys, err = filepath.Glob(strings.TrimPrefix(d.URL, "file://") + "/*.lock")
		must(t, err)
		return keys
	}
	must(t, err)
	return slices.DeleteFunc(keys, func(key string) bool { return !strings.Contains(key, "check") })
}

func TestReadiness_StoreAnswersButTakesNoWrites_Fails(t *testing.T) {
	t.Parallel()
	d := deploy(t, stores["redis"], catalog.Options{})
	l, redis := open(t, d.URL), d.Admin.(*catalog.Redis)
	admin := redis.Client(t, redis.Masters[0])
	must(t, admin.ConfigSet(bounded(t), "maxmemory", "1").Err())
	_, err := lock.Inspect(bounded(t), l, "name")
	must(t, err)
	if err := lock.Check(bounded(t), l); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "maxmemory") {
		t.Errorf("got %v, want ErrUnavailable for maxmemory", err)
	}
	must(t, admin.ConfigSet(bounded(t), "maxmemory", "0").Err())
	must(t, lock.Check(bounded(t), l))
}

func TestInventory_OutageOfTheStockStore_ReadinessGoesDownAndUp(t *testing.T) {
	t.Parallel()
	w := newWarehouse(t)
	cache, locks := deploy(t, stores["redis"], catalog.Options{}), deploy(t, stores["etcd"], catalog.Options{})
	s := w.serve(w.save(exampleConfig(t, cache, locks)))
	awaitStatus := func(event string, want int) {
		began := time.Now()
		var status int
		var text string
		await(t, fmt.Sprint("status ", want), func() bool {
			status, text = s.request(http.MethodGet, "/ready")
			return status == want
		}, s.process)
		t.Logf("%s: /ready gives %d after %v: %s", event, status, time.Since(began).Round(time.Millisecond), text)
	}
	awaitStatus("start", http.StatusOK)
	s.awaitOrders()

	w.outage.Store(true)
	must(t, locks.Servers[0].Kill())
	awaitStatus("etcd is killed", http.StatusServiceUnavailable)
	must(t, locks.Servers[0].Restart())
	awaitStatus("etcd is restarted", http.StatusOK)
	s.awaitOrders()
	w.outage.Store(false)

	must(t, cache.Servers[0].Kill())
	s.awaitOrders()
	if status, text := s.request(http.MethodGet, "/ready"); status != http.StatusOK {
		t.Errorf("without the reports' store, /ready gives %d: %s", status, text)
	}
	s.stop()
	sold, left := w.number(`SELECT count(*) FROM reservations`), w.number(`SELECT available FROM stock`)
	if accepted := w.accepted.Load(); sold+left != initialStock || sold < accepted || sold > accepted+w.failed.Load() {
		t.Errorf("%d sold and %d left, for %d orders that were accepted and %d that failed", sold, left, accepted, w.failed.Load())
	}
	t.Logf("%d orders were accepted, and %d failed", w.accepted.Load(), w.failed.Load())
}
