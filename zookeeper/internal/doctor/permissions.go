package doctor

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// checkPermissions reports those that the login lacks.
func (d *Doctor) checkPermissions(ctx context.Context, s *zkclient.Session, r *report) error {
	prefix := d.Prefix
	if _, err := s.Stat(ctx, prefix); errors.Is(err, zk.ErrNoNode) {
		return d.checkMayCreatePrefix(ctx, s, r)
	}
	var missing []string
	for _, p := range []struct {
		name string
		bit  int32
	}{{"create", zk.PermCreate}, {"delete", zk.PermDelete}, {"read", zk.PermRead}, {"write", zk.PermWrite}, {"admin", zk.PermAdmin}} {
		switch err := s.ProbePermission(ctx, prefix, p.bit); {
		case errors.Is(err, zk.ErrNoAuth):
			missing = append(missing, p.name)
		case !zkclient.Answered(err), errors.Is(err, zkclient.ErrAuthRequired):
			return err
		}
	}
	what := fmt.Sprintf("permission denied on %s: %s", prefix, strings.Join(missing, ", "))
	mend := "use the application's login, and give it cdrwa with setAcl -R " + prefix
	switch {
	case slices.Contains(missing, "create"), slices.Contains(missing, "read"):
		r.found(true, what, "this login cannot hold locks"+d.OtherCauses, mend)
	case len(missing) > 0:
		r.found(false, what, "locks work, but removing their empty nodes needs delete, and sharing them with another login needs write and admin", mend)
	}
	return nil
}

func (d *Doctor) checkMayCreatePrefix(ctx context.Context, s *zkclient.Session, r *report) error {
	for above := path.Dir(d.Prefix); ; above = path.Dir(above) {
		switch err := s.ProbePermission(ctx, above, zk.PermCreate); {
		case errors.Is(err, zk.ErrNoAuth):
			r.found(true, d.Prefix+" is missing, and this login may not create it in "+above, "lock.Open rejects this URL"+d.OtherCauses,
				"check the login and the prefix, or create the node: see Set up in docs/backends/zookeeper.md")
			return nil
		case !zkclient.Answered(err):
			return err
		case !errors.Is(err, zk.ErrNoNode) || above == "/":
			return nil
		}
	}
}
