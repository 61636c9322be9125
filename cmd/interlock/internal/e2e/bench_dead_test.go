//go:build unix

package e2e

import (
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestBench_StoreDeadFromTheStart_ReportsTheOthers(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	expect.OK(t, redis.Kill())
	out, errOut, code := bench(t, redis.URL(), "memory://alive")
	if code != exitcode.Unavailable || !strings.Contains(out, "redis failed: ") || strings.Contains(out, "No peer") {
		t.Errorf("exit code %d: %s%s", code, out, errOut)
	}
	checkRows(t, out, `Store redis memory`, `Suits correctness - opt-in`, `with tokens - FIGURE`)
}
