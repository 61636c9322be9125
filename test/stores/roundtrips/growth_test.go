package roundtrips

import (
	"testing"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

var setups = []string{"redis", "redis-cluster", "redlock", "etcd", "zookeeper", "postgres", "postgres-table"}

// One round trip for each lock would add 140. The margin is for pages, for pings, and for stalls
// of a busy machine.
func TestRoundTrips_DoNotGrowWithLocks(t *testing.T) {
	expect.Slow(t)
	const few, many, margin = 10, 150, 50
	for _, setup := range setups {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			var p proxy
			s := deploy(t, setup, p.route(t))
			for _, ld := range loads {
				trips := make(map[string][]int)
				for _, n := range []int{few, many} {
					s.hold(t, ld, n, func(h *held) {
						for _, c := range calls {
							c.measure(t, h, func(run func()) { trips[c.name] = append(trips[c.name], p.count(run)) })
						}
					})
				}
				for name, n := range trips {
					if len(n) < 2 {
						continue // measure has reported why
					}
					if n[0] == 0 || n[1] > n[0]+margin {
						t.Errorf("%s takes %d round trips with %d %s, and %d with %d", name, n[0], few, ld.name, n[1], many)
					}
				}
			}
		})
	}
}
