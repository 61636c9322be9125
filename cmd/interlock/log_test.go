//go:build unix

package main

import (
	"fmt"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestLastError_EndsWithRecovery(t *testing.T) {
	var out strings.Builder
	r := newReporter(false, false)
	r.warnings = &out
	r.logger().Warn("renewal failed", "name", "n", "err", fmt.Errorf("%w: refused", lock.ErrUnavailable))
	if got := r.withLastError("lost"); !strings.HasSuffix(got, ": refused") {
		t.Errorf("after a failure: %q", got)
	}
	r.logger().Info("renewal recovered", "name", "n")
	r.logger().Info("no warning")
	if got := r.withLastError("lost"); got != "lost" || out.Len() > 0 {
		t.Errorf("after the recovery: %q, and it printed %q", got, &out)
	}
}

func TestWait_FullStoreIsNamed(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Dir: t.TempDir()})
	admin := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	defer admin.Close()
	expect.OK(t, admin.ConfigSet(t.Context(), "maxmemory", "1").Err())
	waiter := startLogged(t, server.URL(), "--wait=forever", "n", "--", "true")
	waiter.says("not granted yet; last error: ")
	waiter.says("maxmemory")
	expect.OK(t, admin.ConfigSet(t.Context(), "maxmemory", "0").Err())
	waiter.mustEnd(0)
}
