package sim

import (
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// alone runs f in a bubble, with package lock's clocks on the bubble's time and
// its pauses from the seed.
func alone(t *testing.T, seed uint64, f func(t *testing.T)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that a seed repeats its order of events
	chance := backoff.Source
	defer func() { backoff.Source = chance }()
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(seed, 0))
	backoff.Source = func(d time.Duration) time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return time.Duration(r.Int64N(int64(d)))
	}
	virtualtime.Test(t, f)
}

func init() { goredis.SetLogger(silent{}) }

type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}
