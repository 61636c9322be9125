package interop

import (
	"context"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/etcd"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/zookeeper"
)

func withMutex(ctx context.Context, locker lock.Locker, client *clientv3.Client, work func(context.Context) error) error {
	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return err
		}
		defer session.Close() // unlocks the mutex
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() { <-session.Done(); cancel() }()
		if err := concurrency.NewMutex(session, "/locks/report").Lock(ctx); err != nil {
			return err
		}
		return work(ctx)
	})
}

func withZKLock(ctx context.Context, locker lock.Locker, conn *zk.Conn, work func(context.Context) error) error {
	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
		old := zk.NewLock(conn, "/locks/report", zk.WorldACL(zk.PermAll))
		if err := old.Lock(); err != nil {
			return err
		}
		err := ctx.Err() // Lock ignores ctx, which may have ended meanwhile
		if err == nil {
			err = work(ctx)
		}
		return errors.Join(err, old.Unlock())
	})
}

func TestPageShowsTheTestedRecipes(t *testing.T) {
	source, err := os.ReadFile("recipes_test.go")
	expect.OK(t, err)
	page, err := os.ReadFile("../../../docs/moving-in.md")
	expect.OK(t, err)
	recipes := regexp.MustCompile(`(?ms)^func with.*?^}`).FindAllString(string(source), -1)
	if len(recipes) != 2 {
		t.Fatalf("found %d recipes, want 2", len(recipes))
	}
	for _, recipe := range recipes {
		if !strings.Contains(string(page), recipe) {
			t.Errorf("the page lacks:\n%s", recipe)
		}
	}
}

// deployTwice runs the two versions of each rolling deploy side by side.
func deployTwice(t *testing.T, url string, old, both side) {
	t.Run("first deploy", func(t *testing.T) { contend(t, old, both) })
	t.Run("second deploy", func(t *testing.T) { contend(t, both, interlock(open(t, url), "report")) })
}

func TestFromEtcdMutex(t *testing.T) {
	t.Parallel()
	server := testserver.NeedEtcd(t, testserver.EtcdOptions{})
	client, err := clientv3.New(clientv3.Config{Endpoints: server.Addrs()})
	expect.OK(t, err)
	defer client.Close()
	locker := open(t, server.URL())
	deployTwice(t, server.URL(), func(ctx context.Context, work func(context.Context) error) error {
		session, err := concurrency.NewSession(client, concurrency.WithContext(ctx))
		if err != nil {
			return err
		}
		defer session.Close()
		mutex := concurrency.NewMutex(session, "/locks/report")
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		return errors.Join(work(ctx), mutex.Unlock(ctx))
	}, func(ctx context.Context, work func(context.Context) error) error {
		defer context.AfterFunc(ctx, func() { client.Close() })() // bounds NewSession
		return withMutex(ctx, locker, client, work)
	})
}

func TestFromZKLock(t *testing.T) {
	t.Parallel()
	server := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{})
	locker := open(t, server.URL())
	conn, _, err := zk.Connect(server.Addrs(), 30*time.Second, zk.WithLogInfo(false))
	expect.OK(t, err)
	defer conn.Close()
	deployTwice(t, server.URL(), func(ctx context.Context, work func(context.Context) error) error {
		defer context.AfterFunc(ctx, conn.Close)() // bounds Lock
		old := zk.NewLock(conn, "/locks/report", zk.WorldACL(zk.PermAll))
		if err := old.Lock(); err != nil {
			return err
		}
		return errors.Join(work(ctx), old.Unlock())
	}, func(ctx context.Context, work func(context.Context) error) error {
		defer context.AfterFunc(ctx, conn.Close)()
		return withZKLock(ctx, locker, conn, work)
	})
}
