package zkclient

import (
	"context"
	"math"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// Stat has the fields of a node's stat that matter here.
type Stat struct {
	Czxid          int64 // the transaction that created it
	Ctime          int64 // when that was, like Mtime
	Mzxid          int64 // the transaction that last wrote it
	Mtime          int64 // when that was, in milliseconds since 1970 by the leader's clock
	Version        int32 // the number of writes
	EphemeralOwner int64 // its session, if it is ephemeral
}

// Ephemeral reports whether the node ends with a session. A container has a special value
// as its owner.
func (s *Stat) Ephemeral() bool { return s.EphemeralOwner != 0 && s.EphemeralOwner != math.MinInt64 }

func statOf(s *zk.Stat) Stat {
	if s == nil {
		return Stat{}
	}
	return Stat{Czxid: s.Czxid, Mzxid: s.Mzxid, Ctime: s.Ctime, Mtime: s.Mtime, Version: s.Version, EphemeralOwner: s.EphemeralOwner}
}

// Node is a node's content and stat.
type Node struct {
	Data string
	Stat
}

func getStat(path string) request[Stat] {
	return func(c *zk.Conn) (Stat, error) {
		_, s, err := c.Exists(path) // the serverConn reports ErrNoNode
		return statOf(s), err
	}
}

func getNode(path string) request[Node] {
	return func(c *zk.Conn) (Node, error) {
		data, s, err := c.Get(path)
		return Node{string(data), statOf(s)}, err
	}
}

func getChildren(path string) request[[]string] {
	return func(c *zk.Conn) ([]string, error) {
		names, _, err := c.Children(path)
		return names, err
	}
}

func createNode(path, data string, flags int32, acl []zk.ACL) request[string] {
	return func(c *zk.Conn) (string, error) { return c.Create(path, []byte(data), flags, acl) }
}

func syncPath(path string) request[string] {
	return func(c *zk.Conn) (string, error) { return c.Sync(path) }
}

// Stat returns a node's stat, or [zk.ErrNoNode].
func (s *Session) Stat(ctx context.Context, path string) (Stat, error) {
	return getStat(path).do(ctx, s)
}

// StatAll is Stat for many nodes in one round trip. A missing node has a zero Stat.
func (s *Session) StatAll(ctx context.Context, paths []string) ([]Stat, error) {
	return s.readAll(ctx, paths, getStat)
}

// Get reads a node.
func (s *Session) Get(ctx context.Context, path string) (Node, error) {
	return getNode(path).do(ctx, s)
}

// GetAll is Get for many nodes in one round trip. A missing one is a zero Node.
func (s *Session) GetAll(ctx context.Context, paths []string) ([]Node, error) {
	return s.readAll(ctx, paths, getNode)
}

// GetACL returns a node's access list.
func (s *Session) GetACL(ctx context.Context, path string) ([]zk.ACL, error) {
	return request[[]zk.ACL](func(c *zk.Conn) ([]zk.ACL, error) {
		acl, _, err := c.GetACL(path)
		return acl, err
	}).do(ctx, s)
}

// Children returns the names of a node's children, in any order.
func (s *Session) Children(ctx context.Context, path string) ([]string, error) {
	return getChildren(path).do(ctx, s)
}

// ChildrenAll is Children for many nodes in one round trip. A missing node has no children.
func (s *Session) ChildrenAll(ctx context.Context, paths []string) ([][]string, error) {
	return s.readAll(ctx, paths, getChildren)
}

// Create creates a node, and returns its path.
func (s *Session) Create(ctx context.Context, path, data string, flags int32, acl []zk.ACL) (string, error) {
	return createNode(path, data, flags, acl).do(ctx, s)
}

// BeginCreate is Create without waiting for the answer.
func (s *Session) BeginCreate(ctx context.Context, path, data string, flags int32, acl []zk.ACL) (*Pending[string], error) {
	return createNode(path, data, flags, acl).begin(ctx, s, nil)
}

// Set writes a node if it has this version.
func (s *Session) Set(ctx context.Context, path string, data []byte, version int32) error {
	_, err := request[*zk.Stat](func(c *zk.Conn) (*zk.Stat, error) { return c.Set(path, data, version) }).do(ctx, s)
	return err
}

// Delete deletes a node if it has this version. -1 matches any.
func (s *Session) Delete(ctx context.Context, path string, version int32) error {
	_, err := request[struct{}](func(c *zk.Conn) (struct{}, error) { return struct{}{}, c.Delete(path, version) }).do(ctx, s)
	return err
}

// SendDeletes asks to delete nodes of any version if there is a connection, and does not wait.
// awaitAnswers reports whether requests were sent and answered, whatever their results.
func (s *Session) SendDeletes(paths []string) (awaitAnswers func() bool) {
	var last *call
	if sc, _ := s.currentConn(); sc != nil {
		for _, path := range paths {
			last = sc.send(nil, func(c *zk.Conn) error { return c.Delete(path, -1) })
		}
	}
	return func() bool { return last != nil && Answered(last.wait(s.ctx)) }
}

// Sync lets the connected server apply all earlier transactions.
func (s *Session) Sync(ctx context.Context, path string) error {
	_, err := syncPath(path).do(ctx, s)
	return err
}

// BeginSync is Sync without waiting for the answer.
func (s *Session) BeginSync(ctx context.Context, path string) (*Pending[string], error) {
	return syncPath(path).begin(ctx, s, nil)
}

// Result is the result of one operation of Multi: a created node's path, a written node's stat.
type Result struct {
	Err  error
	Path string
	Stat
}

// Multi carries out all of ops, or none. It returns the error of the first that failed. The
// operations are those of [zk.Conn.Multi].
func (s *Session) Multi(ctx context.Context, ops ...any) ([]Result, error) {
	return transaction(ops...).do(ctx, s)
}

// BeginMulti is Multi without waiting for the answer.
func (s *Session) BeginMulti(ctx context.Context, ops ...any) (*Pending[[]Result], error) {
	return transaction(ops...).begin(ctx, s, nil)
}

func transaction(ops ...any) request[[]Result] {
	return func(c *zk.Conn) ([]Result, error) {
		responses, err := c.Multi(ops...)
		if len(responses) != len(ops) && (err == nil || len(responses) > 0) {
			return nil, wire.ErrMalformed
		}
		all := make([]Result, len(responses))
		for i, r := range responses {
			all[i] = Result{r.Error, r.String, statOf(r.Stat)}
		}
		return all, err
	}
}
