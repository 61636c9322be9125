package redis

import (
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A server that refuses a new connection says nothing of the lock: its holder
// keeps it, and its clean-up goes on.
func TestRefusedConnectionIsNoWordOfTheLock(t *testing.T) {
	for _, params := range []string{"", "?replicas=1&replica_timeout=2900ms"} {
		for _, c := range []struct {
			why           string
			refuse, admit func(t *testing.T, admin *goredis.Client)
		}{
			{
				"the password was changed",
				func(t *testing.T, admin *goredis.Client) {
					must(t, admin.Do(t.Context(), "acl", "setuser", "u", "resetpass", ">new").Err())
				},
				func(t *testing.T, admin *goredis.Client) {
					must(t, admin.Do(t.Context(), "acl", "setuser", "u", ">pw").Err())
				},
			},
			{
				"too many clients",
				func(t *testing.T, admin *goredis.Client) {
					must(t, admin.ConfigSet(t.Context(), "maxclients", "1").Err())
				},
				func(t *testing.T, admin *goredis.Client) {
					must(t, admin.ConfigSet(t.Context(), "maxclients", "1000").Err())
				},
			},
		} {
			t.Run(c.why+params, func(t *testing.T) {
				s := startServer(t)
				ctx, admin := t.Context(), s.admin()
				if params != "" {
					testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: s.Redis})
					within(t, 10*time.Second, "the replica to be in step", func() bool {
						return admin.Wait(ctx, 1, 100*time.Millisecond).Val() == 1
					})
				}
				must(t, admin.Do(ctx, "acl", "setuser", "u", "reset", "on", ">pw", "~*", "&*", "+@all").Err())
				st := openStore(t, "redis://u:pw@"+s.Addr()+params)
				held, second := st.lock(t, "n"), st.lock(t, "m")

				c.refuse(t, admin)
				must(t, admin.ClientKillByFilter(ctx, "type", "normal", "skipme", "yes").Err())
				for range 5 { // the first may find a connection that it does not know to be dead
					both := renewAll(ctx, st, []claim{held, second})
					for what, err := range map[string]error{
						"renewed": held.Renew(ctx), "with another": both[0].Err, "the other": both[1].Err,
						"freed": held.Free(ctx), "taken": st.claim("other").Take(ctx),
					} {
						if err == nil || errors.Is(err, driver.ErrTaken) || errors.Is(err, expect.ErrHeld) || errors.Is(err, driver.ErrUnsupported) {
							t.Errorf("%s while the server refuses connections: %v", what, err)
						}
					}
				}
				c.admit(t, admin)
				within(t, 10*time.Second, "the lock to be renewed again", func() bool { return held.Renew(ctx) == nil })
				must(t, held.Free(ctx))
			})
		}
	}
}
