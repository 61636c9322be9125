package transport

import (
	"cmp"
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// maxRedirects is how many redirections a request follows, as in go-redis.
const maxRedirects = 3

// sendToMasters is sendTo for a Cluster.
func (c *Client) sendToMasters(ctx context.Context, requests []*redisconn.Request, keyOf func(int) string, renewal bool, need Checks) (v Verdict) {
	byMaster := make(map[*goredis.Client][]*redisconn.Request) // one, unless hash slots have just moved
	for i, r := range requests {
		master, err := c.masters.MasterForKey(ctx, keyOf(i))
		if r.SetErr(err); err == nil {
			byMaster[master] = append(byMaster[master], r)
		}
	}
	var send func(master *goredis.Client, addr string, group []*redisconn.Request, redirects int)
	send = func(master *goredis.Client, addr string, group []*redisconn.Request, redirects int) {
		to := target{client: master, addr: addr}
		if c.nodes != nil {
			to.pool = c.nodes.Pool(addr)
		} else if redirects > 0 {
			to.client = redisconn.NodeClient(master, addr)
			defer to.client.Close() //nolint:errcheck // the requests have their answers
		}
		own := c.sendTo(ctx, to, renewal, need, group)
		if slices.ContainsFunc(group, func(r *redisconn.Request) bool { return r.Val() != nil }) { // else it has only redirected
			v = Verdict{cmp.Or(v.Required, own.Required), cmp.Or(v.Writes, own.Writes)}
		}
		redisconn.Missed(ctx, c.masters, group[0].Err())
		for addr, redirected := range redisconn.Redirects(addr, group) {
			c.masters.ReloadState(ctx)
			if redirects < maxRedirects {
				send(master, addr, redirected, redirects+1)
			}
		}
	}
	for master, group := range byMaster {
		send(master, master.Options().Addr, group, 0)
	}
	return v
}
