// Peer is one process of a mixed-version deployment. The tests build it against
// the last release and against today's code.
//
// It reads one command a line, as words, and answers each with a line: "ok" and a
// result, "held" and the owner, "stale" and the highest token, or "error" and a text.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/fence"
	_ "github.com/interlock-go/lock/mongodb"
	_ "github.com/interlock-go/lock/mysql"
	_ "github.com/interlock-go/lock/s3"
)

// commandTimeout is shorter than the default TTL, so a wait cannot succeed by expiry.
const commandTimeout = 20 * time.Second

// options are those that "try" and "acquire" accept after the name.
var options = map[string]lock.Option{"shared": lock.Shared(), "slots": lock.Slots(2), "detachable": lock.Detachable()}

// commands are those of the other files.
var commands = map[string]func(ctx context.Context, p *peer, args []string) (string, error){}

type peer struct {
	locker lock.Locker
	held   *lock.Handle
	raise  raiseFunc
}

func main() {
	var p peer
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		words := strings.Fields(in.Text())
		fmt.Fprintln(os.Stdout, reply(p.do(words[0], words[1:])))
	}
}

func reply(result string, err error) string {
	if err == nil {
		return "ok " + result
	}
	if held, ok := errors.AsType[*lock.HeldError](err); ok && !errors.Is(err, context.DeadlineExceeded) {
		return "held " + held.Owner
	}
	if stale, ok := errors.AsType[*fence.StaleError](err); ok {
		return "stale " + stale.Highest.String()
	}
	return fmt.Sprintf("error %q", err)
}

func (p *peer) do(verb string, args []string) (result string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	switch verb {
	case "open": // URL OWNER
		p.locker, err = lock.Open(ctx, args[0], lock.Owner(strings.Join(args[1:], " ")))
	case "try": // NAME [OPTION]
		return p.take(ctx, p.locker.TryAcquire, args)
	case "acquire": // NAME [OPTION]
		return p.take(ctx, p.locker.Acquire, args)
	case "release":
		err = errors.Join(p.held.Err(), p.held.Release(ctx))
	case "close":
		err = p.locker.Close()
	case "fence": // KIND ADDRESS
		p.raise, err = openFence(ctx, args[0], args[1])
	case "raise": // RESOURCE TOKEN
		var token lock.Token
		if err = token.UnmarshalText([]byte(args[1])); err == nil {
			err = p.raise(ctx, args[0], token)
		}
	case "serve":
		return serveFence(p.raise), nil
	case "request": // URL
		return requestUnder(p.held, args[0])
	default:
		if command := commands[verb]; command != nil {
			return command(ctx, p, args)
		}
		err = fmt.Errorf("unknown command %q", verb)
	}
	return "", err
}

// take returns the lock's token, or 0 if it has none.
func (p *peer) take(ctx context.Context, acquire func(context.Context, string, ...lock.Option) (*lock.Handle, error), args []string) (string, error) {
	var opts []lock.Option
	if len(args) > 1 {
		opts = append(opts, options[args[1]])
	} else if p.locker.Guarantees().Fencing != lock.FencingNone {
		opts = append(opts, lock.WithToken())
	}
	h, err := acquire(ctx, args[0], opts...)
	if err != nil {
		return "", err
	}
	p.held = h
	token, _ := h.Token()
	return token.String(), nil
}
