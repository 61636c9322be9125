package record

import (
	"context"
	"database/sql"
	"errors"
	"hash/crc32"
	"log/slog"
	"sync"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	redsyncgoredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gooselock "github.com/pressly/goose/v3/lock"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// library is one way to take locks on a store, as its own documents show it.
type library struct {
	name  string // in the tests' names
	label string // in the page
	open  func(ctx context.Context, p place, ttl time.Duration) (client, error)
	says  []string // scenarios that its documents, or its authors, decide otherwise on purpose
}

// client is one process's use of a library.
type client interface {
	// take waits for the lock until ctx ends.
	take(ctx context.Context, name string) (hold, error)
	close()
}

// trier is a client with a call that does not wait.
type trier interface {
	// try tells whether another has the lock, if it is not given.
	try(ctx context.Context, name string) (h hold, held bool, err error)
}

// hold is a lock that a client was given.
type hold interface {
	release(ctx context.Context) error
	// mine is what a holder knows of its lock without sending a request. See polled.
	mine() bool
}

// numbered is a hold with a fencing token.
type numbered interface{ token() int64 }

// errNoCtx is of a call that nothing can end. It goes on.
var errNoCtx = errors.New("the call takes no ctx")

// used is how each library was used, for the page.
var used = []struct{ names, module, how string }{
	{"Interlock", "", "Redis, Redlock (`node_timeout=300ms`), etcd, ZooKeeper and Postgres, with fencing tokens; polled with `Confirm`"},
	{"redsync", "github.com/go-redsync/redsync/v4", "one Redis, or Redlock on three (redsync×3); no renewal; the holder checks `Until`; polled with `Extend`"},
	{"redislock", "github.com/bsm/redislock", "Redis; retries every 100 ms; no renewal; the holder checks its clock; polled with `TTL`"},
	{"rueidislock", "github.com/redis/rueidis", "Redis; `NoLoopTracking`, one key"},
	{"SETNX", "", "plain `SETNX`, `EXPIRE` and `DEL`; the holder checks its clock"},
	{"go-redis", "github.com/redis/go-redis/v9", "the client of redsync, redislock and SETNX; by default a command can outlive its context"},
	{"concurrency.Mutex", "go.etcd.io/etcd/client/v3", "etcd; one session per process; polled with `IsOwner`"},
	{"zk.Lock", "github.com/go-zookeeper/zk", "ZooKeeper; one connection per process; the holder checks `State`"},
	{"goose-session, goose-table", "github.com/pressly/goose/v3", "Postgres migration locks: an advisory lock, polled by a ping of its session, and a table row"},
}

func openRedis(p place) (all []*goredis.Client) {
	for _, addr := range p.addrs {
		all = append(all, goredis.NewClient(&goredis.Options{Addr: addr}))
	}
	return all
}

func openRedsync(_ context.Context, p place, ttl time.Duration) (client, error) {
	c := redsyncClient{clients: openRedis(p), ttl: ttl}
	var pools []redsyncredis.Pool
	for _, r := range c.clients {
		pools = append(pools, redsyncgoredis.NewPool(r))
	}
	c.r = redsync.New(pools...)
	return c, nil
}

type redsyncClient struct {
	r       *redsync.Redsync
	clients []*goredis.Client
	ttl     time.Duration
}

func (c redsyncClient) take(ctx context.Context, name string) (hold, error) {
	m := c.r.NewMutex(name, redsync.WithExpiry(c.ttl), redsync.WithTries(1<<20))
	return redsyncHold{m}, m.LockContext(ctx)
}

func (c redsyncClient) try(ctx context.Context, name string) (hold, bool, error) {
	m := c.r.NewMutex(name, redsync.WithExpiry(c.ttl))
	err := m.TryLockContext(ctx)
	var taken *redsync.ErrTaken
	return redsyncHold{m}, errors.As(err, &taken), err
}

func (c redsyncClient) close() {
	for _, r := range c.clients {
		r.Close()
	}
}

type redsyncHold struct{ m *redsync.Mutex }

func (h redsyncHold) release(ctx context.Context) error {
	_, err := h.m.UnlockContext(ctx)
	return err
}

func (h redsyncHold) mine() bool { return time.Now().Before(h.m.Until()) }

func openRedislock(_ context.Context, p place, ttl time.Duration) (client, error) {
	r := openRedis(p)[0]
	return redislockClient{redislock.New(r), r, ttl}, nil
}

type redislockClient struct {
	l   *redislock.Client
	r   *goredis.Client
	ttl time.Duration
}

func (c redislockClient) take(ctx context.Context, name string) (hold, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // without a deadline it waits for one TTL
	defer cancel()
	l, err := c.l.Obtain(ctx, name, c.ttl, &redislock.Options{RetryStrategy: redislock.LinearBackoff(100 * time.Millisecond)})
	if err != nil {
		return nil, err
	}
	asked := time.Now()
	left, err := l.TTL(context.WithoutCancel(ctx)) // the library does not say when it sent the last try
	return redislockHold{l, asked.Add(left)}, err
}

func (c redislockClient) try(ctx context.Context, name string) (hold, bool, error) {
	until := time.Now().Add(c.ttl)
	l, err := c.l.Obtain(ctx, name, c.ttl, nil)
	return redislockHold{l, until}, errors.Is(err, redislock.ErrNotObtained), err
}

func (c redislockClient) close() { c.r.Close() }

type redislockHold struct {
	l     *redislock.Lock
	until time.Time
}

func (h redislockHold) release(ctx context.Context) error { return h.l.Release(ctx) }
func (h redislockHold) mine() bool                        { return time.Now().Before(h.until) }

func openRueidislock(_ context.Context, p place, ttl time.Duration) (client, error) {
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: p.addrs},
		KeyMajority:  1, KeyValidity: ttl, NoLoopTracking: true,
		TryNextAfter: time.Second, // a busy machine is no reason to give an answer up
	})
	return rueidislockClient{l}, err
}

func openRueidislockDefaults(_ context.Context, p place, _ time.Duration) (client, error) {
	l, err := rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: rueidis.ClientOption{InitAddress: p.addrs}})
	return rueidislockClient{l}, err
}

type rueidislockClient struct{ l rueidislock.Locker }

func (c rueidislockClient) take(ctx context.Context, name string) (hold, error) {
	lctx, free, err := c.l.WithContext(ctx, name)
	return rueidislockHold{lctx, free}, err
}

func (c rueidislockClient) try(ctx context.Context, name string) (hold, bool, error) {
	lctx, free, err := c.l.TryWithContext(ctx, name)
	return rueidislockHold{lctx, free}, errors.Is(err, rueidislock.ErrNotLocked), err
}

func (c rueidislockClient) close() { c.l.Close() }

type rueidislockHold struct {
	ctx  context.Context
	free context.CancelFunc
}

func (h rueidislockHold) release(context.Context) error {
	h.free()
	return nil
}

func (h rueidislockHold) mine() bool { return h.ctx.Err() == nil }

func openByHand(_ context.Context, p place, ttl time.Duration) (client, error) {
	return handClient{openRedis(p)[0], ttl}, nil
}

type handClient struct {
	r   *goredis.Client
	ttl time.Duration
}

func (c handClient) take(ctx context.Context, name string) (hold, error) {
	for {
		h, held, err := c.try(ctx, name)
		if !held {
			return h, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (c handClient) try(ctx context.Context, name string) (hold, bool, error) {
	got, err := c.r.SetNX(ctx, name, "locked", 0).Result()
	if err != nil || !got {
		return nil, err == nil, err
	}
	err = c.r.Do(ctx, "EXPIRE", name, int(c.ttl.Seconds())).Err()
	return handHold{c.r, name, time.Now().Add(c.ttl)}, false, err
}

func (c handClient) close() { c.r.Close() }

type handHold struct {
	r     *goredis.Client
	name  string
	until time.Time
}

func (h handHold) release(ctx context.Context) error { return h.r.Del(ctx, h.name).Err() }
func (h handHold) mine() bool                        { return time.Now().Before(h.until) }

func openMutex(_ context.Context, p place, ttl time.Duration) (client, error) {
	c, err := newEtcd(p.addrs)
	if err != nil {
		return nil, err
	}
	s, err := concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds())))
	return mutexClient{c, s}, err
}

type mutexClient struct {
	c *clientv3.Client
	s *concurrency.Session
}

func (c mutexClient) take(ctx context.Context, name string) (hold, error) {
	m := concurrency.NewMutex(c.s, name)
	return mutexHold{c.s, m}, m.Lock(ctx)
}

func (c mutexClient) try(ctx context.Context, name string) (hold, bool, error) {
	m := concurrency.NewMutex(c.s, name)
	err := m.TryLock(ctx)
	return mutexHold{c.s, m}, errors.Is(err, concurrency.ErrLocked), err
}

func (c mutexClient) close() {
	c.s.Close()
	c.c.Close()
}

type mutexHold struct {
	s *concurrency.Session
	m *concurrency.Mutex
}

func (h mutexHold) release(ctx context.Context) error { return h.m.Unlock(ctx) }

func (h mutexHold) mine() bool {
	select {
	case <-h.s.Done():
		return false
	default:
		return true
	}
}

func (h mutexHold) token() int64 { return h.m.Header().Revision }

func openZK(_ context.Context, p place, ttl time.Duration) (client, error) {
	c, err := newZK(p.addrs, ttl)
	return zkClient{c}, err
}

type zkClient struct{ c *zk.Conn }

// take leaves the call behind when ctx ends.
func (c zkClient) take(ctx context.Context, name string) (hold, error) {
	l := zk.NewLock(c.c, "/"+name, zk.WorldACL(zk.PermAll))
	done := make(chan error, 1)
	go func() { done <- l.Lock() }()
	select {
	case err := <-done:
		return zkHold{c.c, l}, err
	case <-ctx.Done():
		return nil, errNoCtx
	}
}

func (c zkClient) close() { c.c.Close() }

type zkHold struct {
	c *zk.Conn
	l *zk.Lock
}

func (h zkHold) release(context.Context) error { return h.l.Unlock() }
func (h zkHold) mine() bool                    { return h.c.State() == zk.StateHasSession }

func openSQL(p place) (*sql.DB, error) {
	config, err := pgx.ParseConfig(pgURL(p))
	if err != nil {
		return nil, err
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // which a pooler can do
	return stdlib.OpenDB(*config), nil
}

// lockID is a number for a library whose locks have no names.
func lockID(name string) int64 { return int64(crc32.ChecksumIEEE([]byte(name))) + 1 }

func openGooseSession(_ context.Context, p place, _ time.Duration) (client, error) {
	db, err := openSQL(p)
	return sessionClient{db}, err
}

type sessionClient struct{ db *sql.DB }

func (c sessionClient) take(ctx context.Context, name string) (hold, error) {
	l, err := gooselock.NewPostgresSessionLocker(gooselock.WithLockID(lockID(name)), gooselock.WithLockTimeout(1, 300))
	if err != nil {
		return nil, err
	}
	conn, err := c.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	if err := l.SessionLock(ctx, conn); err != nil {
		conn.Close()
		return nil, err
	}
	return sessionHold{l, conn}, nil
}

func (c sessionClient) close() { c.db.Close() }

type sessionHold struct {
	l    gooselock.SessionLocker
	conn *sql.Conn
}

func (h sessionHold) release(ctx context.Context) error {
	defer h.conn.Close()
	return h.l.SessionUnlock(ctx, h.conn)
}

func (sessionHold) mine() bool { return true } // it does not tell

func openGooseTable(_ context.Context, p place, ttl time.Duration) (client, error) {
	db, err := openSQL(p)
	return &tableClient{db: db, ttl: ttl, lockers: map[string]gooselock.Locker{}}, err
}

type tableClient struct {
	db  *sql.DB
	ttl time.Duration

	mu      sync.Mutex
	lockers map[string]gooselock.Locker // one for each name, as for a migration
}

func (c *tableClient) take(ctx context.Context, name string) (hold, error) {
	l, err := c.locker(name)
	if err != nil {
		return nil, err
	}
	return tableHold{l, c.db}, l.Lock(ctx, c.db)
}

func (c *tableClient) locker(name string) (gooselock.Locker, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lockers[name]; l != nil {
		return l, nil
	}
	l, err := gooselock.NewPostgresTableLocker(gooselock.WithTableLockID(lockID(name)), gooselock.WithTableLeaseDuration(c.ttl),
		gooselock.WithTableHeartbeatInterval(c.ttl/3), gooselock.WithTableLockTimeout(100*time.Millisecond, 1<<20),
		gooselock.WithTableLogger(slog.New(slog.DiscardHandler)))
	c.lockers[name] = l
	return l, err
}

func (c *tableClient) close() { c.db.Close() }

type tableHold struct {
	l  gooselock.Locker
	db *sql.DB
}

func (h tableHold) release(ctx context.Context) error { return h.l.Unlock(ctx, h.db) }
func (tableHold) mine() bool                          { return true } // it does not tell

func openAdvisory(_ context.Context, p place, _ time.Duration) (client, error) {
	db, err := openSQL(p)
	return advisoryClient{db}, err
}

// advisoryClient waits in the server's queue.
type advisoryClient struct{ db *sql.DB }

func (c advisoryClient) take(ctx context.Context, name string) (hold, error) {
	conn, err := c.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	_, err = conn.ExecContext(ctx, "SELECT pg_advisory_lock(hashtext($1))", name)
	return advisoryHold{conn, name}, err
}

func (c advisoryClient) close() { c.db.Close() }

type advisoryHold struct {
	conn *sql.Conn
	name string
}

func (h advisoryHold) release(ctx context.Context) error {
	defer h.conn.Close()
	_, err := h.conn.ExecContext(ctx, "SELECT pg_advisory_unlock(hashtext($1))", h.name)
	return err
}

func (advisoryHold) mine() bool { return true }
