package etcdfence

import (
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func connect(t *testing.T, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger = zap.NewNop()
	c, err := clientv3.New(config)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// A stock server takes 1.5 MiB and 128 operations, of which the token needs one.
func TestLargestTransaction(t *testing.T) {
	c := connect(t, clientv3.Config{Endpoints: testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true}).Addrs()})
	ops := make([]clientv3.Op, 127)
	for i := range ops {
		ops[i] = clientv3.OpPut(strconv.Itoa(i), strings.Repeat("x", 12_000))
	}
	_, err := Txn(t.Context(), c, "r", 1, ops...)
	must(t, err)
}
