package redis

import (
	"context"
	"flag"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// quiet keeps go-redis' own words, about every dial that fails, out of the
// tests' output.
type quiet struct{}

// closedInUse counts the lines about a client that was closed during a command.
var closedInUse atomic.Int64

func (quiet) Printf(_ context.Context, format string, _ ...any) {
	if strings.HasPrefix(format, "Unexpected conn") {
		closedInUse.Add(1)
	}
}

func TestMain(m *testing.M) {
	goredis.SetLogger(quiet{})
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	expect.LongTestsByName()
	os.Exit(m.Run())
}
