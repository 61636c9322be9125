package redis

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// nameFor gives a name one address for each server, in this order, and returns it with its port.
func nameFor(t *testing.T, name string, servers ...string) (string, []*faultproxy.Proxy) {
	t.Helper()
	var ips []string
	var proxies []*faultproxy.Proxy
	port := testserver.NeedPort(t)
	for i, server := range servers {
		ips = append(ips, fmt.Sprint("127.0.0.", 4+i))
		p, err := faultproxy.Listen(net.JoinHostPort(ips[i], port), server)
		must(t, err)
		t.Cleanup(p.Close)
		proxies = append(proxies, p)
	}
	dns.Set(name, ips...)
	return name + ".:" + port, proxies
}

func isTemporary(err error) bool {
	return errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, lock.ErrRefused)
}

func TestOpen_FirstAddressIsUnusable_UsesTheNext(t *testing.T) {
	t.Parallel()
	group := testserver.NeedRedisSentinels(t, 1, 1)
	master, locked, full := group.Master.Addr(), startServer(t, "--requirepass", "pw").Addr(), startServer(t)
	must(t, full.admin().ConfigSet(t.Context(), "maxclients", "1").Err())
	for kind, first := range map[string]string{"replica": group.Replicas[0].Addr(), "password": locked, "full": full.Addr()} {
		t.Run(kind, func(t *testing.T) {
			addr, _ := nameFor(t, kind+".test", first, master)
			openStore(t, "redis://"+addr).lock(t, kind)
			_, err := lockerOn(t, goredis.NewClient(&goredis.Options{Addr: addr})).TryAcquire(t.Context(), kind+" with a client")
			must(t, err)
		})
	}
	t.Run("Sentinel", func(t *testing.T) {
		addr, _ := nameFor(t, "sentinels.test", locked, full.Addr(), group.Addrs()[0])
		openStore(t, "redis://"+addr+"?sentinel="+testserver.SentinelMaster).lock(t, "n")
	})
}

func TestOpen_OneServerRefusesAndOneIsDown_IsUnavailable(t *testing.T) {
	t.Parallel()
	locked, other, down := startServer(t, "--requirepass", "pw").Addr(), startServer(t, "--requirepass", "pw").Addr(), startServer(t)
	must(t, down.Kill())
	both, _ := nameFor(t, "both.test", locked, other)
	half, proxies := nameFor(t, "half.test", locked, other)
	proxies[1].Close()
	for hosts, temporary := range map[string]bool{
		half: true, locked + "," + down.Addr(): true, locked + "," + down.Addr() + "?sentinel=m&sentinel_password=wrong": true,
		both: false, locked + "," + other: false, locked + "," + other + "?sentinel=m&sentinel_password=wrong": false,
	} {
		for range 4 { // go-redis shuffles the hosts
			if _, err := lock.Open(t.Context(), "redis://:wrong@"+hosts); isTemporary(err) != temporary || errors.Is(err, lock.ErrRefused) == temporary {
				t.Errorf("%s: %v", hosts, err)
				break
			}
		}
	}
}

func TestAcquire_RememberedAddressRefuses_IsUnavailable(t *testing.T) {
	t.Parallel()
	for code, rule := range map[string]string{"WRONGPASS": "resetpass", "NOPERM": "-@all"} {
		srv, name := startServer(t, "--user", "u", "on", ">pw", "~*", "&*", "+@all"), strings.ToLower(code)+".test"
		addr, proxies := nameFor(t, name, srv.Addr())
		s := openStore(t, "redis://u:pw@"+addr)
		dns.Fail(name)
		must(t, srv.admin().Do(t.Context(), "acl", "setuser", "u", rule).Err())
		proxies[0].Cut()
		within(t, 20*time.Second, code, func() bool {
			err := s.claim("n").Take(t.Context())
			if !isTemporary(err) {
				t.Fatal(err)
			}
			return strings.Contains(err.Error(), code)
		})
	}
}
