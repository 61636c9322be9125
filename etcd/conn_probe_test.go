package etcd

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
)

// startProxy runs one of etcd's proxies before a new server, and returns its address. Each
// caller has its own loopback IP, so that no other test can take the port.
func startProxy(t *testing.T, ip, kind string) string {
	t.Helper()
	server := own(t).Addrs()[0]
	_, port, _ := net.SplitHostPort(server)
	addr := net.JoinHostPort(ip, port)
	cmd := exec.Command(cmp.Or(os.Getenv("INTERLOCK_ETCD"), "etcd"), kind, "start", "--endpoints="+server, "--listen-addr="+addr)
	if kind == "grpc-proxy" {
		cmd.Args = append(cmd.Args, "--advertise-client-url="+addr)
	}
	cmd.Dir = t.TempDir()
	proxy, err := child.Start(cmd, nil)
	must(t, err)
	t.Cleanup(proxy.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := clientOf(t, []string{addr}).Get(ctx, "ready"); err != nil {
		proxy.Kill()
		t.Fatal(err, proxy.Why())
	}
	return addr
}

func TestGRPCProxyIsRefused(t *testing.T) {
	t.Parallel()
	addr := startProxy(t, "127.0.0.4", "grpc-proxy")
	_, opened := lock.Open(t.Context(), "etcd://"+addr)
	_, made := New(t.Context(), clientOf(t, []string{addr}), Options{})
	for _, err := range []error{opened, made} {
		if !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), "grpc-proxy") {
			t.Errorf("got %v, want ErrUnsupported that names grpc-proxy", err)
		}
	}
	wantFinding(t, doctor(t, "etcd://"+addr), "grpc-proxy")
}

func TestGateway(t *testing.T) {
	t.Parallel()
	url := "etcd://" + startProxy(t, "127.0.0.5", "gateway")
	h, other := acquire(t, openURL(t, url), "n"), openURL(t, url)
	if _, err := other.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
		t.Fatalf("got %v, want ErrHeld", err)
	}
	waiter := acquireInBackground(t, other, "n")
	must(t, h.Confirm(t.Context()))
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
}
