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

func TestLockScript_LateOrWithAnotherMark_GrantsNothing(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), expect.Context(t)
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	for want, c := range map[string]*conditions{
		cameLate:  {latest: time.Now().UnixMilli() - 1},
		otherMark: {latest: time.Now().Add(time.Hour).UnixMilli(), mark: "former-run 1"},
	} {
		for _, op := range []any{opTake, opQueue, opTakeShared, opQueueShared, opRefillShared} {
			replies, _, err := s.nodes[0].exec(ctx, c, []operation{{op, new(s.keysOf("n")), new("A 1-1 a"), new(int64(60_000))}})
			must(t, err)
			if !strings.HasPrefix(fmt.Sprint(replies[0]), want) {
				t.Errorf("%s: got %v, want %q", op, replies[0], want)
			}
		}
	}
}

func TestLockScript_StaleOrForeignRequest_LeavesTheLock(t *testing.T) {
	t.Parallel()
	ss, ctx := start(t, 1, testserver.RedisOptions{}), expect.Context(t)
	s, server := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store), admin(t, ss[0].Addr())
	const minute, hour = 60_000, 3600_000
	timely := &conditions{latest: time.Now().UnixMilli() + hour}
	for _, take := range []any{opTake, opTakeShared} {
		keys := s.keysOf(take.(string))
		check := func(op any, entry string, n int64, want any) {
			t.Helper()
			replies, _, err := s.nodes[0].exec(ctx, timely, []operation{{op, &keys, &entry, &n}})
			must(t, err)
			if left := server.PTTL(ctx, keys.lock).Val(); replies[0] != want || left <= time.Minute {
				t.Fatalf("%s, then %s %q: got %v with %v left, want %v with an hour", take, op, entry, replies[0], left, want)
			}
		}
		check(take, "A 1-2 a", hour, replyYes)
		check(take, "A 1-1 a", minute, overtaken)
		check(opYield, "A", 1, replyNo)
		check(opFree, "B", 2, replyNo)
		check(opRenew, "A 1-1 ", minute, replyNo)
		check(opRenew, "B 1-2 ", minute, replyNo)
		check(opRenew, "A 1-2 ", minute, replyYes)
		if take == opTakeShared {
			check(take, "B 1-1 b", minute, replyYes)
		}
	}
}
