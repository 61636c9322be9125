package redis

import (
	"context"
	"errors"
	"net"
	"regexp"
	"strconv"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// wording replaces a part of INFO with a text of the same length, so that it reads as another server's.
type wording struct{ pattern, with string }

var wordings = map[string]wording{
	"Azure Cache":      {`slave0:`, "other0:"},
	"Redis Enterprise": {`,port=\d(\d+)\d\d\d,`, ",port=0,x=$1,"},
	"Dragonfly":        {`,offset=`, ",cursor="},
	"Kvrocks":          {`,state=`, ",other="},
}

func (w wording) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return rewordingConn{conn, regexp.MustCompile(w.pattern), w.with}, nil
}

type rewordingConn struct {
	net.Conn
	pattern *regexp.Regexp
	with    string
}

func (c rewordingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	copy(p, c.pattern.ReplaceAll(p[:n], []byte(c.with)))
	return n, err
}

// tryWithin is TryAcquire with a request's deadline.
func tryWithin(t *testing.T, d time.Duration, l lock.Locker, name string) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_, err := l.TryAcquire(ctx, name)
	return err
}

// checkWaitsFor asserts that a new Locker grants no lock at once while replica is frozen, but goes on
// without it.
func checkWaitsFor(t *testing.T, master, replica *testserver.Redis, name string, open func() lock.Locker) {
	awaitStream(t, master)
	l := open()
	must(t, replica.Pause())
	defer replica.Resume()
	if err := tryWithin(t, 300*time.Millisecond, l, name); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%s: got %v for a lock that the replica lacks", name, err)
	}
	must(t, tryWithin(t, time.Minute, l, name+" later"))
}

// awaitStream returns when a replica confirms writes, which begins up to a second after it is online.
func awaitStream(t *testing.T, master *testserver.Redis) {
	conn := adminOf(t, master).Conn()
	defer conn.Close()
	within(t, time.Minute, "the replica to confirm a write", func() bool {
		must(t, conn.Set(t.Context(), "stream", "", time.Millisecond).Err())
		return conn.Wait(t.Context(), 1, 100*time.Millisecond).Val() > 0
	})
}

func TestTryAcquire_INFOHidesOrRewordsTheReplica_WaitsForIt(t *testing.T) {
	for name, w := range wordings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			master, all := replicated(t, 1)
			checkWaitsFor(t, master.Redis, all[0], "n", func() lock.Locker {
				return lockerOn(t, goredis.NewClient(&goredis.Options{Addr: master.Addr(), Dialer: w.dial}))
			})
		})
	}
}

func TestTryAcquire_INFOHidesOrRewordsTheReplicaOfACluster_NoPause(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 1, promptSync)
	openStore(t, "redis://"+c.Nodes[0].Addr()+"?cluster=true").lock(t, "data")
	awaitClusterLists(t, c)
	for name, w := range wordings {
		l := lockerOn(t, goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs(), Dialer: w.dial}))
		if err := tryWithin(t, withinPause, l, name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTryAcquire_INFOSaysNothingAndThereIsNoReplica_SendsFewWaits(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"with WAIT": nil, "without WAIT": {"--rename-command", "wait", ""}} {
		srv, began := startServer(t, args...), time.Now()
		l := lockerOn(t, goredis.NewClient(&goredis.Options{Addr: srv.Addr(), Dialer: wording{"connected_slaves", "something_else_0"}.dial}))
		must(t, srv.admin().ConfigResetStat(t.Context()).Err())
		for i := range 20 {
			must(t, tryWithin(t, time.Minute, l, strconv.Itoa(i)))
		}
		n, err := strconv.Atoi(calls(t, srv.admin(), "wait"))
		must(t, err)
		if most := int(time.Since(began) / time.Second); n > most {
			t.Errorf("%s: %d WAIT, want at most %d", name, n, most)
		}
	}
}

func TestKvrocks_Extra(t *testing.T) {
	s := testserver.NeedKvrocksSentinels(t)
	ctx, url := expect.Context(t), "redis://"+s.Addrs()[0]+"?sentinel="+testserver.SentinelMaster
	awaitListed(t, s.Sentinels[0], 1)
	l := openLocker(t, url)
	if err := tryWithin(t, withinPause, l, "first"); err != nil {
		t.Errorf("a new Locker: %v", err)
	}
	for name, url := range map[string]string{"direct": s.Master.URL(), "Sentinel": url} {
		checkWaitsFor(t, s.Master, s.Replicas[0], name, func() lock.Locker { return openLocker(t, url) })
	}
	awaitStream(t, s.Master)

	failOver(t, s.Sentinels[0])
	switched := make(chan error, 1)
	go func() { switched <- s.AwaitFailover(ctx) }()
	var names []string
	for len(switched) == 0 {
		names = append(names, strconv.Itoa(len(names)))
		must(t, tryWithin(t, time.Minute, l, names[len(names)-1]))
	}
	must(t, <-switched)
	checkHeld(t, openLocker(t, url), names...)
}
