package redlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// prelude is a hook that puts Lua before each script, to imitate a stricter server.
type prelude string

func (prelude) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (prelude) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

func (p prelude) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		if args := cmd.Args(); args[0] == "eval" {
			defer func(source any) { args[1] = source }(args[1]) // a hook that changes arguments is refused
			args[1] = fmt.Sprint(p, "\n", args[1])
		}
		return next(ctx, cmd)
	}
}

func openWithPrelude(t *testing.T, p prelude) (lock.Locker, error) {
	c := admin(t, start(t, 1, testserver.RedisOptions{})[0].Addr())
	c.AddHook(p)
	l, err := New(t.Context(), []*goredis.Client{c}, Options{Quarantine: Off, Counter: true, NodeTimeout: 2 * time.Second})
	if err == nil {
		t.Cleanup(func() { _ = l.Close() })
	}
	return l, err
}

// Lua 5.4 does not convert the arguments of math.max.
func TestScriptsCompareOnlyNumbers(t *testing.T) {
	t.Parallel()
	l, err := openWithPrelude(t, `local math = {floor = math.floor, max = function(a, b) return a > b and a or b end}`)
	must(t, err)
	for _, kind := range []lock.Option{lock.WithToken(), lock.Shared(), lock.WithToken()} {
		h, err := l.Acquire(expect.Context(t), "n", kind, lock.MinHold(200*time.Millisecond), lock.MaxWait(10*time.Second))
		must(t, err)
		must(t, h.Extend(t.Context(), time.Minute))
		must(t, h.Release(t.Context()))
	}
}

func TestOpenTriesWhatTheScriptsNeed(t *testing.T) {
	t.Parallel()
	for reply, when := range map[string]string{
		"TIME is not allowed in scripts": `command == 'TIME'`,
		"undeclared key":                 `key and command ~= 'PUBLISH' and not string.find(table.concat(KEYS), key, 1, true)`,
	} {
		_, err := openWithPrelude(t, prelude(`local redis = {pcall = redis.pcall, call = function(...)
  local command, key = ...
  if `+when+` then error('`+reply+`') end
  return redis.call(...)
end}`))
		if err == nil || errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), reply) {
			t.Errorf("%s: %v", reply, err)
		}
	}
}
