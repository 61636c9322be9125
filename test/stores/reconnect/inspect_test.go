//go:build linux

package reconnect

import (
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestInspect_ManyCallersDoNotFillTheServer_Long(t *testing.T) {
	t.Parallel()
	for setup, limit := range map[string]string{"postgres": "max_connections=16", "mysql": "--max-connections=16"} {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(setup).Deploy(t, catalog.Options{Tuned: true, NoLogin: true, Settings: []string{limit}, Route: func(addr string) string {
				proxy := listen(t, "127.0.0.1:0", addr)
				proxy.SetMode(faultproxy.Delay(10 * time.Millisecond))
				return proxy.Addr()
			}})
			l := open(t, d.Setup, d.URL)
			var wg sync.WaitGroup
			for range 64 {
				wg.Go(func() {
					if _, err := lock.Inspect(bounded(t), l, "name"); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
		})
	}
}
