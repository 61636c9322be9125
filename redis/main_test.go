package redis

import (
	"context"
	"flag"
	"os"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// quiet keeps go-redis' own words, about every dial that fails, out of the
// tests' output.
type quiet struct{}

func (quiet) Printf(context.Context, string, ...any) {}

func TestMain(m *testing.M) {
	goredis.SetLogger(quiet{})
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	expect.LongTestsByName()
	os.Exit(m.Run())
}
