package zookeeper

import (
	"cmp"
	"context"
	"strings"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

func init() { driver.Register(open, "zookeeper", "zookeepers", "zk") }

// open returns the store of a URL: see the package comment.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, err := parseOptions(u)
	if err != nil {
		return nil, err
	}
	st, err := newStore(ctx, u.Addrs("2181"), o, nil)
	if err != nil {
		return nil, err
	}
	return st, nil
}

func parseOptions(u *driver.URL) (Options, error) {
	o := Options{Prefix: cmp.Or(u.Str("prefix", ""), u.Path), Tick: u.Duration("tick", defaultTick), User: u.User, TLS: urltls.Config(u, "zookeepers")}
	o.Password, _ = u.Password()
	acl := u.Choice("acl", "", "open", "creator")
	switch {
	case len(u.Hosts) == 0:
		u.Mistake("missing host (example: %s://localhost:2181)", u.Scheme)
	case u.Path != "" && strings.Trim(u.Path, "/") != strings.Trim(o.Prefix, "/"):
		u.Mistake("the path and the parameter prefix differ: remove the path, and write the whole prefix as in prefix=team/app")
	case acl == "creator" && u.User == "":
		u.Mistake("acl=creator requires a user (example: %s://user:password@host)", u.Scheme)
	case acl == "creator":
		o.ACL = zk.AuthACL(zk.PermAll)
	case acl == "open":
		o.ACL = zk.WorldACL(zk.PermAll)
	}
	if err := o.check(); err != nil {
		u.Mistake("%s", strings.TrimPrefix(err.Error(), lock.ErrInvalid.Error()+": "))
	}
	return o, u.Check()
}
