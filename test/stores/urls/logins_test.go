package urls

import (
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRedlock_LoginForEachServer(t *testing.T) {
	ctx := expect.Context(t)
	var servers []*testserver.Redis
	var logins []string
	for i := range 3 {
		password := fmt.Sprintf("%s,@:/%%%d", expect.Secret, i)
		r := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--requirepass", password}})
		t.Setenv(fmt.Sprint("PASSWORD", i), password)
		t.Setenv(fmt.Sprint("HOST", i), r.Addr())
		servers = append(servers, r)
		logins = append(logins, "default:"+url.QueryEscape(password)+"@"+r.Addr())
	}
	path := filepath.Join(t.TempDir(), "locks.yaml")
	expect.OK(t, os.WriteFile(path, []byte(`lockers: {a: {purpose: efficiency,
  url: "redlock://:${PASSWORD0}@${HOST0},:${PASSWORD1}@${HOST1},:${PASSWORD2}@${HOST2}?quarantine=off&node_timeout=1s"}}`), 0o600))
	c, err := config.Load(path)
	expect.OK(t, err)
	var log strings.Builder
	set, err := c.Open(ctx, lock.Logger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))))
	expect.OK(t, err)
	defer set.Close()
	l, err := set.Locker("a")
	expect.OK(t, err)
	open := func(logins ...string) (lock.Locker, error) {
		return lock.Open(ctx, "redlock://"+strings.Join(logins, ",")+"?quarantine=off&node_timeout=1s")
	}

	swapped := strings.Replace(logins[1], servers[1].Addr(), servers[2].Addr(), 1)
	_, refusal := open(logins[0], strings.Replace(logins[2], servers[2].Addr(), servers[1].Addr(), 1), swapped)
	if !errors.Is(refusal, lock.ErrRefused) {
		t.Errorf("with two passwords exchanged: got %v, want ErrRefused", refusal)
	}

	rival, err := open(logins[2], logins[0], logins[1])
	expect.OK(t, err)
	defer rival.Close()
	expect.OK(t, servers[0].Kill()) // so the two other logins must work
	h, err := l.Acquire(ctx, "n", lock.Detachable())
	expect.OK(t, err)
	_, held := rival.TryAcquire(ctx, "n")
	if !errors.Is(held, lock.ErrHeld) {
		t.Errorf("in another order: got %v, want ErrHeld", held)
	}
	ticket, err := h.Detach(ctx, 30*time.Second)
	expect.OK(t, err)
	h, err = lock.Resume(ctx, rival, ticket)
	expect.OK(t, err)
	expect.OK(t, h.Release(ctx))

	expect.OK(t, set.Close())
	if all := fmt.Sprintf("%v %v %+v %+v %s", refusal, held, c, l.Guarantees(), &log); strings.Contains(all, expect.Secret) {
		t.Errorf("a password is in: %s", all)
	}
}
