package redlock

import (
	"errors"
	"net"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// dns is the resolver of all tests.
var dns = nameserver.Install()

func TestOpen_FirstAddressIsAReplica_UsesTheNext(t *testing.T) {
	t.Parallel()
	master, port := start(t, 1, testserver.RedisOptions{})[0], testserver.NeedPort(t)
	for ip, server := range map[string]*testserver.Redis{"127.0.0.4": testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: master}), "127.0.0.5": master} {
		p, err := faultproxy.Listen(net.JoinHostPort(ip, port), server.Addr())
		must(t, err)
		t.Cleanup(p.Close)
	}
	dns.Set("pair.test", "127.0.0.4", "127.0.0.5")
	_, err := open1(t, urlOf([]string{"pair.test.:" + port}, "quarantine=off")).Acquire(expect.Context(t), "n")
	must(t, err)
}

func TestOpen_OneServerRefusesAndOneIsDown_IsUnavailable(t *testing.T) {
	t.Parallel()
	ss := append(start(t, 2, testserver.RedisOptions{}), start(t, 1, testserver.RedisOptions{Args: []string{"--requirepass", "pw"}})...)
	if _, err := lock.Open(t.Context(), urlOf(ss.addrs(), "")); !errors.Is(err, lock.ErrRefused) {
		t.Errorf("while all are up: %v", err)
	}
	must(t, ss[0].Kill())
	if _, err := lock.Open(t.Context(), urlOf(ss.addrs(), "")); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrRefused) {
		t.Errorf("while one is down: %v", err)
	}
}

func TestOpen_MajorityRefusesAndOneIsDown_IsRefused(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{Args: []string{"--requirepass", "pw"}})
	must(t, ss[0].Kill())
	if _, err := lock.Open(t.Context(), urlOf(ss.addrs(), "")); !errors.Is(err, lock.ErrRefused) {
		t.Errorf("got %v, want ErrRefused", err)
	}
}

func TestOpen_ServerMayEvict_IsRefused(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{Args: []string{"--maxmemory-policy", "volatile-ttl"}})
	s, err := expect.Open(expect.Context(t), urlOf(ss.addrs(), ""))
	if err == nil {
		must(t, s.Close())
	}
	if !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
