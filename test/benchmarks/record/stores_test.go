package record

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// store is what keeps the locks.
type store struct {
	name      string
	start     func(testing.TB) place
	entries   func(ctx context.Context, p place, name string) ([]entry, error)
	put       func(ctx context.Context, p place, key string) error
	delete    func(ctx context.Context, p place, key string) error
	libraries []library
}

const zkTick = 200 * time.Millisecond // of a tuned ZooKeeper

var (
	redisStore = &store{
		name:    "redis",
		start:   deploy("redis"),
		entries: redisEntries, delete: redisDelete,
		libraries: []library{
			ours("Redis", ourURL("redis", "?fencing=counter")),
			{name: "redsync", label: "redsync", open: openRedsync}, {name: "redislock", label: "redislock", open: openRedislock},
			{name: "rueidislock", label: "rueidislock", open: openRueidislock}, {name: "by-hand", label: "SETNX", open: openByHand},
		},
	}
	redlockStore = &store{
		name:    "redlock",
		start:   deploy("redlock"),
		entries: redisEntries, delete: redisDelete,
		libraries: []library{ours("Redlock", ourURL("redlock", "?quarantine=off&node_timeout=300ms&fencing=counter"), lock.WithToken()), {name: "redsync", label: "redsync×3", open: openRedsync}},
	}
	etcdStore = &store{
		name:    "etcd",
		start:   deploy("etcd"),
		entries: etcdEntries, put: etcdPut, delete: etcdDelete,
		libraries: []library{ours("etcd", ourURL("etcd", "")), {name: "mutex", label: "concurrency.Mutex", open: openMutex, says: []string{"two-goroutines"}}},
	}
	zkStore = &store{
		name:    "zookeeper",
		start:   deploy("zookeeper"),
		entries: zkEntries, put: zkPut, delete: zkDelete,
		libraries: []library{ours("ZooKeeper", ourURL("zookeeper", "?tick="+zkTick.String())), {name: "zk.Lock", label: "zk.Lock", open: openZK, says: []string{"slash", "stray"}}},
	}
	pgStore = &store{
		name:  "postgres",
		start: deploy("postgres", "max_connections=500"),
		libraries: []library{
			ours("Postgres", pgURL, lock.WithToken()),
			{name: "goose-session", label: "goose-session", open: openGooseSession}, {name: "goose-table", label: "goose-table", open: openGooseTable, says: []string{"after-loss"}},
		},
	}
	stores = []*store{redisStore, redlockStore, etcdStore, zkStore, pgStore}
)

// deploy starts a set-up without logins: the other libraries need other rights than ours.
func deploy(setup string, settings ...string) func(testing.TB) place {
	return func(t testing.TB) place {
		d := catalog.Named(setup).Deploy(t, catalog.Options{Tuned: true, NoLogin: true, Settings: settings})
		if admin, ok := d.Admin.(*catalog.Postgres); ok {
			return place{d.Addrs(), "postgres", admin.Primary}
		}
		return place{addrs: d.Addrs()}
	}
}

// entry is something that a lock has put into the store.
type entry struct {
	key  string
	born int64 // entries of one lock have an order
	ends bool  // with the client that made it
}

func redisEntries(ctx context.Context, p place, name string) (all []entry, err error) {
	for _, r := range openRedis(p) {
		defer r.Close()
		keys, err := r.Keys(ctx, "*"+name+"*").Result()
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			all = append(all, entry{key: key, ends: true})
		}
	}
	return all, nil
}

func redisDelete(ctx context.Context, p place, key string) error {
	var all []error
	for _, r := range openRedis(p) {
		defer r.Close()
		all = append(all, r.Del(ctx, key).Err())
	}
	return errors.Join(all...)
}

func newEtcd(addrs []string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
}

func etcdEntries(ctx context.Context, p place, name string) (found []entry, err error) {
	c, err := newEtcd(p.addrs)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	all, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	for _, kv := range all.Kvs {
		if strings.Contains(string(kv.Key), name) {
			found = append(found, entry{string(kv.Key), kv.CreateRevision, kv.Lease != 0})
		}
	}
	return found, nil
}

func etcdPut(ctx context.Context, p place, key string) error {
	c, err := newEtcd(p.addrs)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Put(ctx, key, "")
	return err
}

func etcdDelete(ctx context.Context, p place, key string) error {
	c, err := newEtcd(p.addrs)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Delete(ctx, key)
	return err
}

type silent struct{}

func (silent) Printf(string, ...any) {}

func newZK(addrs []string, ttl time.Duration) (*zk.Conn, error) {
	c, events, err := zk.Connect(addrs, ttl, zk.WithLogger(silent{}), zk.WithLogInfo(false))
	if err != nil {
		return nil, err
	}
	late := time.After(10 * time.Second)
	for {
		select {
		case e := <-events:
			if e.State == zk.StateHasSession {
				return c, nil
			}
		case <-late:
			c.Close()
			return nil, errors.New("no session after 10 s")
		}
	}
}

func zkEntries(_ context.Context, p place, name string) (found []entry, err error) {
	c, err := newZK(p.addrs, 10*time.Second)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	var walk func(path string) error
	walk = func(path string) error {
		children, stat, err := c.Children(path)
		if err != nil {
			return err
		}
		if strings.Contains(path, name) {
			found = append(found, entry{path, stat.Czxid, stat.EphemeralOwner != 0})
		}
		for _, child := range children {
			if err := walk(strings.TrimSuffix(path, "/") + "/" + child); err != nil && !errors.Is(err, zk.ErrNoNode) {
				return err
			}
		}
		return nil
	}
	return found, walk("/")
}

func zkPut(_ context.Context, p place, key string) error {
	c, err := newZK(p.addrs, 10*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Create(key, nil, 0, zk.WorldACL(zk.PermAll))
	return err
}

func zkDelete(_ context.Context, p place, key string) error {
	c, err := newZK(p.addrs, 10*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Delete(key, -1)
}

func pgURL(p place) string {
	return "postgres://postgres@" + p.addrs[0] + "/" + p.database + "?sslmode=disable"
}

// pgDo runs a statement on a connection of its own, and returns its number, if it has one.
func (c *cell) pgDo(sql string) (n int, err error) {
	conn, err := pgx.Connect(c.t.Context(), pgURL(c.place))
	if err != nil {
		return 0, err
	}
	defer conn.Close(context.Background())
	if err := conn.QueryRow(c.t.Context(), sql).Scan(&n); !errors.Is(err, pgx.ErrNoRows) {
		return n, err
	}
	return 0, nil
}

func (c *cell) pgMust(sql string) int {
	n, err := c.pgDo(sql)
	if err != nil {
		c.t.Fatalf("%s: %v", sql, err)
	}
	return n
}

// alone gives the cell a database of Postgres to itself.
func (c *cell) alone() {
	name := "d" + strings.ToLower(rand.Text())
	c.pgMust("CREATE DATABASE " + name + " STRATEGY file_copy")
	c.place.database = name
}

// entries are what the cell's lock has put into the store, the oldest first.
func (c *cell) entries() []entry {
	all, err := c.store.entries(c.t.Context(), c.place, c.name())
	if err != nil {
		c.t.Fatalf("look for the lock's entries: %v", err)
	}
	slices.SortFunc(all, func(a, b entry) int { return int(a.born - b.born) })
	return all
}

// remove deletes the lock at the store.
func (c *cell) remove() {
	defer c.say("the lock is deleted")
	if c.store == pgStore {
		c.pgMust(`SELECT count(pg_terminate_backend(l.pid)) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE l.locktype = 'advisory' AND d.datname = current_database()`)
		return
	}
	for _, e := range c.entries() {
		if e.ends {
			c.delete(e)
		}
	}
}

func (c *cell) delete(e entry) {
	if err := c.store.delete(c.t.Context(), c.place, e.key); err != nil {
		c.t.Fatalf("delete %s: %v", e.key, err)
	}
}

// redis is a server for this cell only.
func (c *cell) redis(o testserver.RedisOptions) *testserver.Redis {
	o.Own = true
	r := testserver.NeedRedis(c.t, o)
	c.place = place{addrs: []string{r.Addr()}}
	return r
}

func (c *cell) redisDo(r *testserver.Redis, args ...any) {
	client := goredis.NewClient(&goredis.Options{Addr: r.Addr()})
	defer client.Close()
	if err := client.Do(c.t.Context(), args...).Err(); err != nil {
		c.t.Fatalf("%v: %v", args, err)
	}
}
