//go:build unix

package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestRedisCluster_AfterAFailover_ListAndDoctorSucceed(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 3, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
	if err := c.Nodes[0].Kill(); err != nil {
		t.Fatal(err)
	}
	for _, node := range slices.Concat(c.Nodes[1:], c.Replicas) {
		admin := redis.NewClient(&redis.Options{Addr: node.Addr()})
		t.Cleanup(func() { admin.Close() })
		poll(t, "the replica has taken over", func() bool {
			return strings.Contains(admin.ClusterNodes(t.Context()).Val(), "master,fail ") &&
				strings.Contains(admin.ClusterInfo(t.Context()).Val(), "cluster_state:ok")
		})
	}
	url := "redis://" + strings.Join(c.Addrs(), ",")
	take(t, rival(t, url), "report")
	if out, errOut, code := look(t, "list", "--url", url); code != 0 || !strings.Contains(out, "report") {
		t.Errorf("list exits with %d:\n%s%s", code, out, errOut)
	}
	if out, errOut, code := look(t, "doctor", "--url", url); code != 0 {
		t.Errorf("doctor exits with %d:\n%s%s", code, out, errOut)
	}
}
