package sim

import (
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/clock"
)

// alone runs f in a bubble, with package lock's clocks on the bubble's time and
// its pauses from the seed.
func alone(t *testing.T, seed uint64, f func(t *testing.T)) {
	machine, chance := clock.Boot, backoff.Source
	defer func() { clock.Boot, backoff.Source = machine, chance }()
	clock.Boot = clock.Mono // the machine's own would run ahead of the virtual time
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(seed, 0))
	backoff.Source = func(d time.Duration) time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return time.Duration(r.Int64N(int64(d)))
	}
	// With the race detector, Go 1.26 crashes when two processors run timers of one bubble
	// at a time.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, f)
}

func init() { goredis.SetLogger(silent{}) }

type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}
