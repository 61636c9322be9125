package etcd

import (
	"context"
	"flag"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

var must, within, acquireInBackground, next = expect.OK, expect.Within, expect.InBackground, expect.Next

// refusalPause is how long package transport leaves a server alone that has refused it.
const refusalPause = 5 * time.Second

// TestMain runs more tests in parallel than there are processors: they spend most of their
// time waiting.
func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	expect.LongTestsByName()
	os.Exit(m.Run())
}

// clientOf makes a client whose calls pass hooks.
func clientOf(t testing.TB, addrs []string, hooks ...grpc.DialOption) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop(), DialOptions: hooks})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func storeOn(t testing.TB, c *clientv3.Client) *store {
	t.Helper()
	st, err := storeOnClient(t.Context(), c, Options{})
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	return st
}

func lockerOn(t testing.TB, c *clientv3.Client, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := New(t.Context(), c, Options{}, opts...)
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

func keysUnder(t testing.TB, c *clientv3.Client, prefix string) []string {
	t.Helper()
	res, err := c.Get(context.WithoutCancel(t.Context()), prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	must(t, err)
	var keys []string
	for _, kv := range res.Kvs {
		if key := string(kv.Key); !strings.HasSuffix(key, "/~cluster") { // the marker stays
			keys = append(keys, key)
		}
	}
	return keys
}

func leasesOf(t testing.TB, c *clientv3.Client) int {
	t.Helper()
	res, err := c.Leases(context.WithoutCancel(t.Context()))
	must(t, err)
	return len(res.Leases)
}

func own(t testing.TB) *testserver.Etcd {
	return testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
}

func TestFormatNames(t *testing.T) {
	st := &store{prefix: defaultPrefix + "/"}
	for _, row := range golden.Rows(t, "etcd names") {
		if got := st.queueOf(golden.Name(t, row[0])); got != row[1] {
			t.Errorf("the keys of %s begin with %s, docs/internals/format.md says %s", row[0], got, row[1])
		}
	}
}

func TestFormatKeys(t *testing.T) {
	t.Parallel()
	e := own(t)
	c := clientOf(t, e.Addrs())
	rows := golden.Rows(t, "etcd keys")
	for i, row := range rows {
		st := storeOn(t, c)
		claim := expect.NewClaim(st, "sku:42")
		_, claim.ID, _ = strings.Cut(row[0], "~")
		claim.Owner = row[1][strings.LastIndexByte(row[1], ' ')+1:]
		claim.Queue = true
		if err := claim.Take(t.Context()); (err == nil) != (i == 0) {
			t.Fatal(err)
		}
		t.Cleanup(func() { must(t, claim.Free(context.Background())) })
	}
	res, err := c.Get(t.Context(), "interlock/sku", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	must(t, err)
	for i, kv := range res.Kvs {
		value := strings.Split(string(kv.Value), " ")
		lease, granted, _ := strings.Cut(value[1], "@g")
		if (lease == strconv.FormatInt(kv.Lease, 16)) != (i == 0) {
			t.Errorf("%s is under the lease %x, its value is %s", kv.Key, kv.Lease, kv.Value)
		}
		value[1] = "<lease>"
		if _, err := strconv.ParseInt(granted, 10, 64); err == nil {
			value[1] += "@g<ms>"
		}
		if string(kv.Key) != rows[i][0] || strings.Join(value, " ") != rows[i][1] {
			t.Errorf("etcd has %s = %s, docs/internals/format.md says %q", kv.Key, kv.Value, rows[i])
		}
	}
}

// TestFormatOthers: a key says how many may have the lock beside it, unless it is none,
// and which slot it has.
func TestFormatOthers(t *testing.T) {
	for _, test := range []struct {
		others int
		mark   string
		want   string
	}{
		{0, "", "10000 a web#1:4711+3"},
		{2, "", "10000+2 a web#1:4711+3"},
		{2, slot.Mark(1), "10000+2#1 a web#1:4711+3"},
		{driver.Any, "", "10000+2147483647 a web#1:4711+3"},
	} {
		value := record{ttl: 10 * time.Second, others: test.others, mark: test.mark, lease: 10, owner: "web#1:4711+3"}.String()
		read := parseRecord(&mvccpb.KeyValue{Value: []byte(value), Lease: 10})
		owner, ttl := read.owner, read.ttl
		wantsSlot1 := &claimState{key: "own", slot: 1, others: 2}
		taken := wantsSlot1.chooseSlot([]*mvccpb.KeyValue{{Key: []byte("p/n~" + strings.Repeat("0", idLen)), Value: []byte(value), Lease: 10}})
		if value != test.want || read.String() != value || othersOf([]byte(value)) != test.others || owner != "web#1:4711+3" || ttl != 10*time.Second || taken != (test.mark != "") {
			t.Errorf("%q, read as %d others, %q, %v, slot 1 taken: %v; want %q", value, othersOf([]byte(value)), owner, ttl, taken, test.want)
		}
	}
}
