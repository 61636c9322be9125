package etcd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/urlparam"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

func init() { driver.Register(open, "etcd", "etcds") }

// foreign has the settings of etcdctl and other clients.
var foreign = urlparam.Table{
	urlparam.Ignore(`timeout dial_timeout connect_timeout command_timeout request_timeout keepalive_time keepalive_timeout
		dial_keepalive_time dial_keepalive_timeout permit_without_stream max_call_send_msg_size max_call_recv_msg_size`),
	urlparam.Refuse("user username password endpoints discovery_srv", "write etcd://user:password@h1:2379,h2:2379, or etcds:// for TLS"),
	urlparam.Refuse("namespace key_prefix", "write prefix=NAME"),
	urlparam.Refuse("lease_ttl session_ttl", "write ttl with a unit, as in ttl=30s"),
}

// open returns the store of a URL: see the package comment.
func open(ctx context.Context, u *driver.URL) (driver.Store, error) {
	findings := readAutoSync(u)
	config, o := parse(u)
	if err := u.Check(); err != nil {
		return nil, err
	}
	urltls.LoadSystemCAs(ctx, config.TLS)
	endpoints := strings.Join(config.Endpoints, ",")
	client, err := transport.Dial(ctx, config, o.keyPrefix())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpoints, err)
	}
	if contract.IsReadOnly(ctx) {
		st := newStore(client, o)
		st.urlFindings = findings
		return st, nil
	}
	st, err := startStore(ctx, client, o)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", endpoints, err)
	}
	st.urlFindings = findings
	return st, nil
}

// readAutoSync accepts the parameter with which other clients follow the cluster's members.
func readAutoSync(u *driver.URL) []checkup.Finding {
	const name = "auto_sync_interval"
	interval := urlparam.Table{urlparam.Alias(name, "")}.Read(u).Value(name)
	if isOff := !strings.ContainsAny(interval, "123456789"); isOff {
		return nil
	}
	return []checkup.Finding{{
		What: name + " in the URL is ignored",
		Why:  "locks are lost once all the URL's members are replaced by ones at other addresses",
		Mend: "remove it, and list host names that will lead to the new members too",
		Note: true,
	}}
}

func parse(u *driver.URL) (clientv3.Config, Options) {
	foreign.Read(u)
	config := clientv3.Config{Endpoints: u.Addrs("2379"), TLS: urltls.Config(u, "etcds"), Username: u.User}
	config.Password, _ = u.Password()
	switch {
	case len(u.Hosts) == 0:
		u.Mistake("no host; use %s://localhost:2379", u.Scheme)
	case u.User != "" && config.Password == "":
		u.Mistake("user without a password; use %s://user:password@host", u.Scheme)
	case u.User == "" && config.Password != "":
		u.Mistake("password without a user; use %s://user:password@host", u.Scheme)
	}
	return config, parsePrefix(u)
}

// parsePrefix reads both spellings of the prefix. Unlike the path, the parameter keeps a
// leading slash.
func parsePrefix(u *driver.URL) Options {
	param := u.Str("prefix", "")
	slash := strings.HasPrefix(param, "/")
	o := Options{Prefix: cmp.Or(param, u.Path), LeadingSlash: u.Bool("leading_slash", slash)}
	path := Options{Prefix: u.Path, LeadingSlash: u.Has("leading_slash") && o.LeadingSlash}
	switch err := o.check(); {
	case err != nil:
		u.Mistake("%s", detail.Of(err))
	case param == "" && u.Has("prefix"):
		u.Mistake("prefix is empty; use prefix=NAME, or omit it for %q", defaultPrefix)
	case slash && !o.LeadingSlash:
		u.Mistake("leading_slash=false conflicts with the slash in prefix; use only prefix=NAME or prefix=/NAME/")
	case u.Path != "" && path.keyPrefix() != o.keyPrefix():
		u.Mistake("the path and the prefix parameter conflict; use only %s://host?prefix=NAME", u.Scheme)
	}
	return o
}
