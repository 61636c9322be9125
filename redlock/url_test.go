package redlock

import (
	"testing"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func FuzzURL(f *testing.F) {
	for _, seed := range []string{"", ",b:1,[::1]/2?fencing=counter&quarantine=off", "?max_ttl=1us&node_timeout=-1s", "?db=1&pool_size=3&raw_keys=true&prefix=a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		var o Options
		var access redisconn.Access
		if !expect.ValidURL(t, "redlock://app:"+expect.Secret+"@127.0.0.1", rest, func(u *driver.URL) (err error) { o, access, err = parseOptions(u); return err }) {
			return
		}
		if client := access.Options(dialTimeout, dialTimeout); o.NodeTimeout < 0 || o.MaxTTL < 0 || client.DB < 0 || client.PoolSize < 0 {
			t.Errorf("%q was accepted with %+v, database %d and pool size %d", rest, o, client.DB, client.PoolSize)
		}
	})
}
