package zookeeper

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

func TestServerRequiresSASL(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Settings: []string{
		"sessionRequireClientSASLAuth=true", "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
	}})
	addr := z.Addrs()[0]
	for _, authority := range []string{addr, "user:secret@" + addr, addr + "," + proxyTo(t, z).Addr()} {
		if _, err := lock.Open(t.Context(), "zk://"+authority); !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "SASL") {
			t.Errorf("%s: got %v, want ErrUnsupported that names SASL", authority, err)
		}
	}
	if _, err := newStore(contract.WithReadOnly(t.Context()), z.Addrs(), options(z), nil); !errors.Is(err, zkclient.ErrAuthRequired) {
		t.Errorf("for doctor: got %v, want %v", err, zkclient.ErrAuthRequired)
	}
}

func TestServerRequiresDigest(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Settings: []string{"enforce.auth.enabled=true", "enforce.auth.schemes=digest"}})
	if _, err := New(t.Context(), z.Addrs(), options(z)); !errors.Is(err, zkclient.ErrAuthRequired) {
		t.Errorf("without a user: got %v, want %v", err, zkclient.ErrAuthRequired)
	}
	_, err := lockerOn(t, z.Addrs(), Options{Tick: z.Tick, User: "user", Password: "secret"}).Acquire(expect.Context(t), "n", lock.MaxWait(waitLimit))
	must(t, err)
}

func TestReadOnlyServer_Long(t *testing.T) {
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Members: 2})
	z.AllowReadOnly(z.Members[0])
	must(t, z.Members[0].Restart())
	must(t, z.Members[1].Kill())
	within(t, time.Minute, "the server is read-only", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), zkclient.ProbeTimeout)
		defer cancel()
		srvr, _ := testserver.Word(ctx, z.Addrs()[0], "srvr")
		return strings.Contains(srvr, "Mode: read-only")
	})
	if _, err := New(t.Context(), z.Addrs()[:1], options(z)); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "read-only") {
		t.Errorf("got %v, want ErrUnavailable that says read-only", err)
	}
}
