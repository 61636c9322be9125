package etcd

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func watchStreamsAt(t *testing.T, e *testserver.Etcd) int {
	res, err := http.Get("http://" + e.Members[0].Addr() + "/metrics")
	must(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(t, err)
	n, err := strconv.Atoi(string(regexp.MustCompile(`(?m)^etcd_debugging_mvcc_watch_stream_total (\d+)$`).FindSubmatch(text)[1]))
	must(t, err)
	return n
}

func TestWatch_LoginExpires_ClosesItsStreams(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(key, []byte("a key for this test"), 0o600))
	e := withUsers(t, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,ttl=2s,priv-key="+key)
	var stores []driver.Watcher
	for range 10 {
		st, err := expect.Open(t.Context(), "etcd://"+url.UserPassword("app", hard).String()+"@"+e.Addrs()[0]+"/app")
		must(t, err)
		defer st.Close()
		stores = append(stores, st.(driver.Watcher))
	}
	for _, st := range stores {
		within(t, 30*time.Second, "a watch with an expired token", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return !errors.Is(st.Watch(ctx, "n", func() {}), context.DeadlineExceeded)
		})
	}
	within(t, 15*time.Second, "all streams are closed", func() bool { return watchStreamsAt(t, e) == 0 })
}

func TestWatch_NamespacedClientTimesOut_ClosesItsStream(t *testing.T) {
	t.Parallel()
	e := own(t)
	c, proxy := proxied(t, e)
	c.KV, c.Watcher = namespace.NewKV(c.KV, "ns/"), namespace.NewWatcher(c.Watcher, "ns/")
	st := storeOn(t, c)
	proxy.SetMode(faultproxy.HoldReplies)
	if err := st.Watch(expect.Context(t), "n", func() {}); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}
	proxy.SetMode(faultproxy.Pass)
	within(t, 15*time.Second, "the stream is closed", func() bool { return watchStreamsAt(t, e) == 0 })
}

func TestInspect_FirstWaiterWithoutSpace_IsNoHolder(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	st, alarm := storeOn(t, c), spaceAlarm(t, c)
	holder, first, second := expect.Take(t, st, "n"), expect.NewClaim(st, "n"), expect.NewClaim(st, "n")
	for _, waiter := range []*expect.Claim{first, second} {
		waiter.ID, waiter.Queue, waiter.Owner = ulid.New(), true, "waiter"
		if err := waiter.Take(t.Context()); waiter.State != driver.Queued {
			t.Fatal(err)
		}
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	expect.Free(t, holder)
	for _, waiter := range []*expect.Claim{first, second} {
		if err := waiter.Take(t.Context()); err == nil || waiter.Holder != "" {
			t.Errorf("got %v with the holder %q, want an error without one", err, waiter.Holder)
		}
	}
	entries, err := st.Inspect(t.Context(), "n")
	if err != nil || len(entries) != 2 || !entries[0].Waits || entries[0].Token != 0 {
		t.Errorf("got %+v, %v, want two waiters", entries, err)
	}
	for entry, err := range st.List(t.Context(), "") {
		t.Errorf("List has %+v, %v", entry, err)
	}
}
