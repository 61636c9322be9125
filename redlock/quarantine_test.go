package redlock

import (
	"net"
	"testing"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// After a failover and back, the server has its run_id and its mark, but may lack locks.
func TestQuarantine_MasterWasAReplicaMeanwhile_Begins(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), expect.Context(t)
	url, server := urlOf(ss.addrs(), ""), admin(t, ss[0].Addr())
	n := openStore(t, url).(*store).nodes[0]
	run, _, _ := n.Quarantine.Seen()
	must(t, server.Set(ctx, n.mark, run+" 1", 0).Err()) // long ago
	host, port, _ := net.SplitHostPort(ss[0].Addr())
	must(t, server.ReplicaOf(ctx, host, port).Err())
	must(t, server.ReplicaOf(ctx, "NO", "ONE").Err())
	if openStore(t, url).(*store).servers.QuarantineLeft() == 0 {
		t.Error("the server votes at once")
	}
}
