package redis

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestToken_CounterIsAheadOfTheClock_StillGrows(t *testing.T) {
	srv := startServer(t)
	s := openStore(t, srv.url("?fencing=counter"))
	last := time.Now().Add(time.Hour).UnixMicro() // as after the server's clock was set back
	must(t, srv.admin().Set(expect.Context(t), "interlock:token", last, 0).Err())
	for range 2 {
		c := s.lock(t, "n")
		if c.Token <= last {
			t.Errorf("token %d after %d", c.Token, last)
		}
		last = c.Token
		c.free(t)
	}
}
