package redisconn

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Printf(context.Context, string, ...any) { c.Add(1) }

func TestSentinels_NoneIsReachable_GoRedisLogsNothing(t *testing.T) {
	var lines lineCounter
	goredis.SetLogger(&lines)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	expect.OK(t, err)
	expect.OK(t, closed.Close())
	u, err := driver.ParseURL("redis://" + closed.Addr().String())
	expect.OK(t, err)
	a := ParseAccess(u, "rediss")
	o := a.Options(time.Minute, time.Minute)
	o.Addrs = []string{closed.Addr().String()}
	o.MasterName = "master"
	s, d := a.OpenSentinels(&o, time.Minute)
	defer d.Close()
	defer s.Close()
	if _, err := s.dialMaster(t.Context(), "", ""); err == nil || !Unsent(err) {
		t.Errorf("got %v, want the error of the dial", err)
	}
	if view := s.viewOf(o.Addrs[0]); view.Err == nil || lines.Load() > 0 {
		t.Errorf("%d lines were logged, and the error is %v", lines.Load(), view.Err)
	}
}
