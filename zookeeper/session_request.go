package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// request is one call of the library.
type request[T any] func(*zk.Conn) (T, error)

// pending is a request that was sent. value may be read once it is answered.
type pending[T any] struct {
	*call
	l     *serverConn
	value T
}

// begin sends a request without waiting for the answer. If n is not nil, the request sets
// a watch that notifies n.
func (r request[T]) begin(ctx context.Context, s *session, n *watcher) (*pending[T], error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	l, err := s.awaitConn(ctx, false)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	return r.send(l, n), nil
}

// send is begin on a particular connection.
func (r request[T]) send(l *serverConn, n *watcher) *pending[T] {
	p := &pending[T]{l: l}
	p.call = l.send(n, func(c *zk.Conn) (err error) {
		p.value, err = r(c)
		return err
	})
	return p
}

// await waits for the answer. If it fails without one (see answered), the request may
// still be carried out.
func (p *pending[T]) await(ctx context.Context, s *session) (none T, _ error) {
	err := p.wait(ctx)
	if !answered(err) {
		return none, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	s.recordReply(p.at, p.l, err == nil && (p.op == opMulti || p.op == opDelete || p.op == opCreate2))
	return p.value, err
}

func (r request[T]) do(ctx context.Context, s *session) (none T, _ error) {
	p, err := r.begin(ctx, s, nil)
	if err != nil {
		return none, err
	}
	return p.await(ctx, s)
}

// watch is do with a watcher for the next change at path. The caller drops the watcher when
// it no longer needs it.
func (r request[T]) watch(ctx context.Context, s *session, path string) (none T, _ *watcher, _ error) {
	n := &watcher{path: path, fired: make(chan struct{})}
	p, err := r.begin(ctx, s, n)
	if err != nil {
		return none, nil, err
	}
	n.l = p.l
	value, err := p.await(ctx, s)
	if err != nil {
		n.drop()
		return none, nil, err
	}
	return value, n, nil
}

// readAll reads many nodes in one round trip. A missing node has a zero value.
func readAll[T any](ctx context.Context, s *session, paths []string, read func(string) request[T]) (all []T, err error) {
	sent := make([]*pending[T], len(paths))
	for i, path := range paths {
		if sent[i], err = read(path).begin(ctx, s, nil); err != nil {
			return nil, err
		}
	}
	all = make([]T, len(paths))
	for i, p := range sent {
		if all[i], err = p.await(ctx, s); err != nil && !errors.Is(err, zk.ErrNoNode) {
			return nil, err
		}
	}
	return all, nil
}

// onOneConn calls do, which makes several reads, and fails if the connection changed
// meanwhile: another server may lag, and not know an existing node.
func (s *session) onOneConn(ctx context.Context, do func() error) error {
	l, err := s.awaitConn(ctx, false)
	if err != nil {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	if err := do(); err != nil {
		return err
	}
	if now, _ := s.currentConn(); now != l {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, errBroken)
	}
	return nil
}

func statOf(s *zk.Stat) stat {
	if s == nil {
		return stat{}
	}
	return stat{created: s.Czxid, changed: s.Mzxid, ctime: s.Ctime, mtime: s.Mtime, version: s.Version, owner: s.EphemeralOwner}
}

// node is a node's content and stat.
type node struct {
	data string
	stat
}

func getStat(path string) request[stat] {
	return func(c *zk.Conn) (stat, error) {
		_, s, err := c.Exists(path) // the serverConn reports ErrNoNode
		return statOf(s), err
	}
}

func getNode(path string) request[node] {
	return func(c *zk.Conn) (node, error) {
		data, s, err := c.Get(path)
		return node{string(data), statOf(s)}, err
	}
}

func getChildren(path string) request[[]string] {
	return func(c *zk.Conn) ([]string, error) {
		names, _, err := c.Children(path)
		return names, err
	}
}

func syncPath(path string) request[string] {
	return func(c *zk.Conn) (string, error) { return c.Sync(path) }
}

func (s *session) stat(ctx context.Context, path string) (stat, error) {
	return getStat(path).do(ctx, s)
}

func (s *session) stats(ctx context.Context, paths []string) ([]stat, error) {
	return readAll(ctx, s, paths, getStat)
}

func (s *session) get(ctx context.Context, path string) (node, error) {
	return getNode(path).do(ctx, s)
}

func (s *session) gets(ctx context.Context, parent string, names []string) ([]node, error) {
	return readAll(ctx, s, names, func(name string) request[node] { return getNode(parent + "/" + name) })
}

func (s *session) children(ctx context.Context, path string) ([]string, error) {
	return getChildren(path).do(ctx, s)
}

// watch is get with a watcher for the node's next change.
func (s *session) watch(ctx context.Context, path string) (node, *watcher, error) {
	return getNode(path).watch(ctx, s, path)
}

// watchChildren is children with a watcher for the next child that comes or goes.
func (s *session) watchChildren(ctx context.Context, path string) ([]string, *watcher, error) {
	return getChildren(path).watch(ctx, s, path)
}

// delete deletes a node if it has this version, or anyVersion.
func (s *session) delete(ctx context.Context, path string, version int32) error {
	_, err := request[struct{}](func(c *zk.Conn) (struct{}, error) { return struct{}{}, c.Delete(path, version) }).do(ctx, s)
	return err
}

// sync lets the connected server apply all earlier transactions.
func (s *session) sync(ctx context.Context, path string) error {
	_, err := syncPath(path).do(ctx, s)
	return err
}

// op is one operation of a transaction, as zk.Conn.Multi takes it.
type op = any

func create(path, data string, flags int32, acl []zk.ACL) op {
	return &zk.CreateRequest{Path: path, Data: []byte(data), Acl: acl, Flags: flags}
}

const anyVersion = -1

func check(path string) op { return checkVersion(path, anyVersion) }

// checkVersion checks that a node still has this version.
func checkVersion(path string, version int32) op {
	return &zk.CheckVersionRequest{Path: path, Version: version}
}

func write(path, data string, version int32) op {
	return &zk.SetDataRequest{Path: path, Data: []byte(data), Version: version}
}

// result is the result of an op: a created node's path, a written node's stat.
type result struct {
	err  error
	path string
	stat
}

// multi carries out all of ops, or none. It returns the error of the first that failed.
func (s *session) multi(ctx context.Context, ops ...op) ([]result, error) {
	return transaction(ops...).do(ctx, s)
}

func transaction(ops ...op) request[[]result] {
	return func(c *zk.Conn) ([]result, error) {
		responses, err := c.Multi(ops...)
		if len(responses) != len(ops) && (err == nil || len(responses) > 0) {
			return nil, errProtocol
		}
		all := make([]result, len(responses))
		for i, r := range responses {
			all[i] = result{r.Error, r.String, statOf(r.Stat)}
		}
		return all, err
	}
}

// stat has the fields of a node's stat that matter here.
type stat struct {
	created int64 // the transaction that created it: its czxid
	ctime   int64 // when that was, like mtime
	changed int64 // the transaction that last wrote it: its mzxid
	mtime   int64 // when that was, in milliseconds since 1970 by the leader's clock
	version int32 // the number of writes
	owner   int64 // its session, if it is ephemeral
}

// ephemeral reports whether the node ends with a session. A container has a special value
// as its owner.
func (s *stat) ephemeral() bool { return s.owner != 0 && s.owner != math.MinInt64 }
