package redis

import (
	"cmp"
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// maxRedirects is how many redirections a request follows, as in go-redis.
const maxRedirects = 3

// sendToMasters is sendTo for a Cluster. A request is for the claim with its index, or is the only one.
func (s *store) sendToMasters(ctx context.Context, claims []*driver.Claim, need checks, requests []*redisconn.Request) (v verdict) {
	byMaster := make(map[*goredis.Client][]*redisconn.Request) // one, unless hash slots have just moved
	for i, r := range requests {
		master, err := s.masters.MasterForKey(ctx, claims[i].Data.(*claimState).keys.Lock)
		if r.SetErr(err); err == nil {
			byMaster[master] = append(byMaster[master], r)
		}
	}
	var send func(master *goredis.Client, addr string, group []*redisconn.Request, redirects int)
	send = func(master *goredis.Client, addr string, group []*redisconn.Request, redirects int) {
		to := target{client: master, addr: addr}
		if s.nodes != nil {
			to.pool = s.nodes.Pool(addr)
		} else if redirects > 0 {
			to.client = redisconn.NodeClient(master, addr)
			defer to.client.Close() //nolint:errcheck // the requests have their answers
		}
		own := s.sendTo(ctx, to, claims[0].Op, need, group)
		if slices.ContainsFunc(group, func(r *redisconn.Request) bool { return r.Val() != nil }) { // else it has only redirected
			v = verdict{cmp.Or(v.required, own.required), cmp.Or(v.writes, own.writes)}
		}
		redisconn.Missed(ctx, s.masters, group[0].Err())
		for addr, redirected := range redisconn.Redirects(addr, group) {
			s.masters.ReloadState(ctx)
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
