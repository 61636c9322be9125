package redis

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// fakeDNS makes every name resolve to 127.0.0.N for the given Ns, after a delay. The test must
// not be parallel.
func fakeDNS(t *testing.T, delay time.Duration, hosts ...byte) {
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			var size uint16
			binary.Read(server, binary.BigEndian, &size)
			m := make([]byte, size)
			if _, err := io.ReadFull(server, m); err != nil || size == 0 {
				return
			}
			m = m[:12+slices.Index(m[12:], 0)+5] // header and question
			m[2], m[3], m[11] = 0x81, 0x80, 0
			if m[len(m)-3] == 1 { // type A
				m[7] = byte(len(hosts))
				for _, n := range hosts {
					m = slices.Concat(m, []byte{0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, n})
				}
			}
			time.Sleep(delay)
			server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(m))), m...))
		}()
		return timeless{client}, nil
	}}
}

func TestSlowLookup_Long(t *testing.T) {
	srv := startServer(t)
	fakeDNS(t, 5100*time.Millisecond, 1)
	h, err := openLocker(t, fmt.Sprint("redis://locks.test.:", srv.Port())).TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

func TestFirstAddressIsDown(t *testing.T) {
	srv := startServer(t)
	fakeDNS(t, 0, 2, 1)
	_, err := openLocker(t, fmt.Sprint("redis://locks.test.:", srv.Port())).TryAcquire(t.Context(), "n")
	must(t, err)
}

func TestSlowConnectAfterARest_Long(t *testing.T) {
	t.Parallel()
	l := lockerOn(t, goredis.NewClient(&goredis.Options{
		Addr: startServer(t).Addr(), ConnMaxIdleTime: 100 * time.Millisecond, DialTimeout: time.Minute,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(7 * time.Second) // longer than TryAcquire waits
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	}))
	time.Sleep(time.Second)
	_, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
}

func TestBusyLockerFollowsAMovedName_Long(t *testing.T) {
	t.Parallel()
	old, promoted := startServer(t), startServer(t)
	ctx, admin := t.Context(), promoted.admin()
	var master atomic.Pointer[server]
	master.Store(old)
	l := lockerOn(t, goredis.NewClient(&goredis.Options{Addr: old.Addr(), Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, master.Load().Addr())
	}}))
	h, err := l.Acquire(ctx, "n")
	must(t, err)
	must(t, admin.Set(ctx, lockKey, old.admin().Get(ctx, lockKey).Val(), time.Minute).Err()) // as replicated
	master.Store(promoted)
	within(t, 30*time.Second, "a renewal at the new master", func() bool {
		must(t, h.Confirm(ctx))
		return calls(t, admin, "pexpire") != "0"
	})
	must(t, h.Release(ctx))
	if admin.Exists(ctx, lockKey).Val() != 0 {
		t.Error("the release went to the old master")
	}
}

func TestMasterIsNotLeftForAnUnusableServer(t *testing.T) {
	master := startServer(t)
	for i, args := range [][]string{{"--replicaof", master.Host(), strconv.Itoa(master.Port())}, {"--requirepass", "pw"}} {
		other := startServer(t, args...)
		var dials atomic.Int32
		l := lockerOn(t, goredis.NewClient(&goredis.Options{
			Addr: master.Addr(), PoolSize: 1, ConnMaxLifetime: 100 * time.Millisecond,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if dials.Add(1) > 1 {
					addr = other.Addr()
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			},
		}))
		h, err := l.Acquire(t.Context(), strconv.Itoa(i))
		must(t, err)
		within(t, 20*time.Second, "three attempts to reconnect", func() bool {
			must(t, h.Confirm(t.Context()))
			return dials.Load() > 3
		})
	}
}
