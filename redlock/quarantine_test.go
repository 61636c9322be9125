package redlock

import (
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestQuarantine_NewMark_LastsMaxTTLLessItsProvenAge(t *testing.T) {
	q, began := newQuarantine(time.Minute, true), driver.Now()
	for _, c := range []struct {
		mark               string
		after, clock, ends time.Duration
	}{
		{"first 1000", 0, 11 * time.Second, 50 * time.Second},
		{"second 12000", 2 * time.Second, time.Hour, time.Minute}, // the server's clock has jumped
	} {
		now := began.Add(c.after)
		q.observeMark(c.mark, sample{now, now, c.clock})
		if got := q.until.Sub(began); got != c.ends {
			t.Errorf("%s: the quarantine ends after %v, want %v", c.mark, got, c.ends)
		}
	}
}

// After a failover and back, the server has its run_id and its mark, but may lack locks.
func TestQuarantine_MasterWasAReplicaMeanwhile_Begins(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), expect.Context(t)
	url, server := urlOf(ss.addrs(), ""), admin(t, ss[0].Addr())
	n := openStore(t, url).(*store).nodes[0]
	run, _, _ := n.quarantine.seen()
	must(t, server.Set(ctx, n.mark, run+" 1", 0).Err()) // long ago
	host, port, _ := net.SplitHostPort(ss[0].Addr())
	must(t, server.ReplicaOf(ctx, host, port).Err())
	must(t, server.ReplicaOf(ctx, "NO", "ONE").Err())
	if openStore(t, url).(*store).quarantineLeft() == 0 {
		t.Error("the server votes at once")
	}
}
