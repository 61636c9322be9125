package redis

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// checkOutlivesTrust fails if the lock's key expires before the TTL of a granted request, less the slack.
func checkOutlivesTrust(t *testing.T, admin *goredis.Client, s *store, c *driver.Claim) {
	t.Helper()
	left := admin.PTTL(expect.Context(t), s.keyspace.Keys(c.Name).Lock).Val()
	trust := c.From.Add(c.TTL - s.Traits().Slack).Left(driver.Now())
	if c.State != driver.Granted || left < trust {
		t.Errorf("%s: state %d, the key expires in %v; want a grant for %v", c.Name, c.State, left, trust)
	}
}

func TestRenew_DifferentTTLsInOneCall_EachKeyOutlivesTrust(t *testing.T) {
	srv := startServer(t)
	ctx, s, admin := expect.Context(t), openStore(t, srv.url("")), srv.admin()
	claims := []claim{s.lock(t, "short"), s.lock(t, "long")}
	claims[0].TTL = 2*time.Minute - time.Millisecond
	claims[1].TTL = time.Hour - time.Millisecond
	for _, c := range renewAll(ctx, s, claims) {
		checkOutlivesTrust(t, admin, s, c)
	}
}

func TestRenew_ReadersWithDifferentTTLs_KeyOutlivesTheLongest(t *testing.T) {
	srv := startServer(t)
	ctx, s := expect.Context(t), openStore(t, srv.url(""))
	short, long := s.claim("n"), s.claim("n")
	for _, c := range []claim{short, long} {
		c.Others = driver.Any
		must(t, c.Take(ctx))
	}
	long.TTL = time.Hour
	renewal := renewAll(ctx, s, []claim{long})[0]
	long.TTL = time.Minute // as in a request that arrives late
	must(t, long.Renew(ctx))
	checkOutlivesTrust(t, srv.admin(), s, renewal)
}

func TestRenew_BatchAndItsRepetitionFail_GrantsNothing(t *testing.T) {
	srv := startServer(t)
	ctx, s := expect.Context(t), openStore(t, srv.url(""))
	claims := []claim{s.lock(t, "a"), s.lock(t, "b")}
	must(t, srv.admin().Do(ctx, "acl", "setuser", "default", "-pexpire").Err())
	for _, c := range renewAll(ctx, s, claims) {
		if c.State != driver.Unknown {
			t.Errorf("%s: got %+v, want Unknown", c.Name, c.Answer)
		}
	}
}
