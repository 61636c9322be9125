package etcd

import (
	"context"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestConformance(t *testing.T) {
	runConformance(t, testserver.EtcdOptions{Own: true, System: true}) // which may be old
}

func TestConformanceOfCluster_Long(t *testing.T) {
	// The default timings, so that a busy machine causes no elections.
	runConformance(t, testserver.EtcdOptions{Own: true, Members: 3, Args: []string{"--heartbeat-interval=100", "--election-timeout=1000"}})
}

func runConformance(t *testing.T, o testserver.EtcdOptions) {
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start:       func(context.Context) (*conformance.Server, error) { return startForConformance(t, o), nil },
		WithAddr:    func(_, addr string) (string, error) { return "etcd://" + addr, nil },
		ServerAddr: func(url string) (string, error) {
			return strings.Split(strings.TrimPrefix(url, "etcd://"), ",")[0], nil
		},
		Without: []string{"SmallestPool", "Login"}, // there is one connection; see TestUsers
	})
}

func startForConformance(t *testing.T, o testserver.EtcdOptions) *conformance.Server {
	e := testserver.NeedEtcd(t, o)
	admin := adminOf(t, e)
	st := &store{prefix: defaultPrefix + "/"}
	return &conformance.Server{
		URL: e.URL(), Pause: e.Pause, Resume: e.Resume, Kill: e.Kill, Restart: e.Restart,
		Steal: func(ctx context.Context, name string) error {
			res, err := admin.Get(ctx, st.queueOf(name), append(inQueue(st.queueOf(name)), clientv3.WithLimit(1))...)
			if err == nil && len(res.Kvs) > 0 {
				_, err = admin.Delete(ctx, string(res.Kvs[0].Key))
			}
			return err
		},
		Residue: func(ctx context.Context, name string) (left []string, err error) {
			// Epoch keys belong to leases, not to names, and end with them: see
			// TestLeasesDoNotPileUp.
			res, err := admin.Get(ctx, st.queueOf(name), inQueue(st.queueOf(name))...)
			if err != nil {
				return nil, err
			}
			for _, kv := range res.Kvs {
				left = append(left, string(kv.Key))
			}
			return left, nil
		},
	}
}

// inQueue are the options that read a queue's keys, the first one first.
func inQueue(queue string) []clientv3.OpOption {
	return []clientv3.OpOption{
		clientv3.WithRange(queueEnd(queue)), clientv3.WithKeysOnly(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend),
	}
}

func adminOf(t testing.TB, e *testserver.Etcd) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

var _ driver.Waiter = (*store)(nil)
