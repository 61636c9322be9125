package redisconn

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
)

// A hook that rewrites keys is refused. It misses the keys and channels that scripts derive.
var errRewritten = fmt.Errorf("%w: a hook of the client rewrites keys or arguments, which could allow two holders: "+
	"pass a client without that hook, and set Options.Prefix", driver.ErrUnsupported)

// exposeArgs replaces the pointers among the arguments by their values, which hooks expect. It
// returns all arguments as they were.
func exposeArgs(requests []*Request) []any {
	originals := make([]any, 0, len(requests)*len(requests[0].Args()))
	for _, r := range requests {
		args := r.Args()
		originals = append(originals, args...)
		for i, arg := range args {
			args[i] = plainValue(arg)
		}
	}
	return originals
}

func plainValue(arg any) any {
	if p, ok := arg.(*string); ok && p != nil {
		return *p
	}
	if p, ok := arg.(*int64); ok && p != nil {
		return *p
	}
	return arg
}

// restoreArgs undoes exposeArgs and the hooks' changes, so that a request can be sent again. It
// fails each request that a hook has changed. The command's name may change: servers can rename them.
func restoreArgs(requests []*Request, originals []any) {
	for _, r := range requests {
		args := r.Args()
		for i, arg := range args {
			if args[i] = originals[i]; i > 0 && !r.UserKeys && arg != plainValue(args[i]) {
				r.SetVal(nil)
				r.SetErr(errRewritten)
			}
		}
		originals = originals[len(args):]
	}
}

// echoScript answers its key as the server got it, and deletes the key if it has the value ARGV[1].
var echoScript = NewScript(`
local found = redis.pcall('GET', KEYS[1]) == ARGV[1]
if found then
  redis.pcall('DEL', KEYS[1])
end
return {KEYS[1], found and 1 or 0}
`)

// CheckHooks returns ErrUnsupported if keys do not reach the server as they were sent. That also
// finds a hook that Send cannot see, because it copies the command. Error replies are left to CheckRights.
func CheckHooks(ctx context.Context, client goredis.UniversalClient, prefix string) error {
	for _, mode := range []sendMode{{}, {pipelined: true}} {
		key := prefix + "{~" + rand.Text() + "}"
		set := Command("set", key, "probe", "NX", "PX", 60_000)
		echo := echoScript.Run(1, key, "probe")
		send(ctx, client, mode, []*Request{&set})
		if set.Err() != nil && !Answered(set.Err()) && !errors.Is(set.Err(), errRewritten) {
			return Explain(set.Err())
		}
		send(ctx, client, mode, []*Request{&echo})
		reply, _ := echo.Val().([]any)
		seenRewritten := errors.Is(set.Err(), errRewritten) || errors.Is(echo.Err(), errRewritten)
		scriptGotOtherKey := len(reply) == 2 && reply[0] != key
		setGotOtherKey := len(reply) == 2 && set.Err() == nil && reply[1] != int64(1)
		if seenRewritten || scriptGotOtherKey || setGotOtherKey {
			return errRewritten
		}
	}
	return nil
}
