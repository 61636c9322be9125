package zkclient

import (
	"context"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"
)

// ProbePermission returns zk.ErrNoAuth if the session lacks one permission on a node, such as
// zk.PermCreate. It changes nothing: the servers check the permission first, and then refuse for another
// reason. So any other error that is [Answered] means nothing.
func (s *Session) ProbePermission(ctx context.Context, node string, permission int32) error {
	const noVersion = math.MinInt32
	child := path.Join(node, "~permission-probe")
	switch permission {
	case zk.PermCreate:
		create := &zk.CreateRequest{Path: child, Data: []byte{}, Acl: zk.WorldACL(zk.PermAll), Flags: zk.FlagEphemeral}
		_, err := s.Multi(ctx, create, create)
		return err
	case zk.PermDelete:
		return s.Delete(ctx, child, noVersion)
	case zk.PermWrite:
		return s.Set(ctx, node, nil, noVersion)
	case zk.PermAdmin:
		acl, err := s.GetACL(ctx, node)
		if slices.ContainsFunc(acl, IsMasked) {
			return zk.ErrNoAuth
		}
		return err
	default:
		_, err := s.Get(ctx, node)
		return err
	}
}

// IsMasked reports whether the servers have hidden an entry's digest, as they do from a login without
// zk.PermAdmin.
func IsMasked(a zk.ACL) bool { return a.Scheme == "digest" && strings.HasSuffix(a.ID, ":x") }
