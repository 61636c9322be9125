package redisconn

import (
	"cmp"
	"net"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// A ClusterClient follows redirections, but cannot send a WAIT along. This file is for requests
// that go to one node's client or Pool.

// Redirects returns the requests that a Cluster has redirected, by the address of their node. Each
// comes after an ASKING, which a node that still imports the hash slot requires. from is the
// address of the node that has answered.
func Redirects(from string, requests []*Request) map[string][]*Request {
	byNode := make(map[string][]*Request)
	for _, r := range requests {
		if r.Err() == nil {
			continue
		}
		addr, ok := goredis.IsAskError(r.Err())
		if !ok {
			addr, ok = goredis.IsMovedError(r.Err())
		}
		if !ok {
			continue
		}
		if host, port, ok := strings.CutLast(addr, ":"); ok { // IPv6 comes without brackets, and the same host as ""
			same, _, _ := net.SplitHostPort(from)
			addr = net.JoinHostPort(cmp.Or(strings.Trim(host, "[]"), same), port)
		}
		if r.source != nil { // ASKING would not cover a second attempt
			r.Args()[0], r.Args()[1] = "eval", r.source
		}
		byNode[addr] = append(byNode[addr], new(Command("asking")), r)
	}
	return byNode
}

// NodeClient returns a client for addr with the options and hooks of another node's. The
// ClusterClient has none for a new master that has no hash slot yet. The caller closes it.
func NodeClient(other *goredis.Client, addr string) *goredis.Client {
	o := Lean(other.Options())
	o.Addr = addr
	o.MinIdleConns = 0
	client := goredis.NewClient(&o)
	hooks, _ := Hooks(other)
	for _, hook := range hooks {
		client.AddHook(hook)
	}
	return client
}
