//go:build unix

package e2e

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// A store that is well has no violation, and the command says how to do the same
// again.
func TestTorture(t *testing.T) {
	out, errOut, code := look(t, "torture", "--url", fileURL(t), "--for", "2s", "--seed", "7")
	if code != 0 || errOut != "" || !strings.Contains(out, "verdict: no violation") || !strings.Contains(out, "--for 2s --seed 7") {
		t.Errorf("exit code %d: %s%s", code, out, errOut)
	}
}

// Somebody empties a Redis again and again, so new callers get locks that others still
// trust.
func TestTortureConvicts(t *testing.T) {
	t.Parallel()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	c := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer c.Close()
	ended := make(chan struct{})
	defer func() { <-ended }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			c.FlushAll(ctx)
			time.Sleep(20 * time.Millisecond)
		}
	}()
	page := filepath.Join(t.TempDir(), "history.html")
	out, errOut, code := look(t, "torture", "--url", server.URL(), "--for", "3s", "--json", "--html", page)
	var report struct {
		Grants     int
		Violations []struct {
			What    string
			History []string
		}
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil || code != 1 {
		t.Fatalf("exit code %d, want 1; %v: %s%s", code, err, out, errOut)
	}
	if len(report.Violations) == 0 || !strings.Contains(report.Violations[0].What, "holders at once") || len(report.Violations[0].History) < 4 {
		t.Errorf("the violations are %+v", report.Violations)
	}
	if text, err := os.ReadFile(page); err != nil || !strings.Contains(string(text), "holders at once") {
		t.Errorf("the page does not tell of it (%v)", err)
	}
}
