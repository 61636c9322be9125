package redisconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// A dial does not wait for a slow lookup, so the first replacement after a move is at the old address.
func TestRefresh_NameMovesAndLookupsAreSlow_FollowsWithin15s(t *testing.T) {
	for after := time.Second; after <= 2*maxAge; after += time.Second {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				old, current, moves := new(echoServer), new(echoServer), time.Now().Add(after)
				d := dialer.New(dialer.Config{
					Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
						return map[string]*echoServer{"127.0.0.2:1": old, "127.0.0.3:1": current}[addr].dial(ctx, network, addr)
					},
					Lookup: func(context.Context, string) ([]string, error) {
						defer time.Sleep(300 * time.Millisecond)
						if time.Now().Before(moves) {
							return []string{"127.0.0.2"}, nil
						}
						return []string{"127.0.0.3"}, nil
					},
				})
				client := goredis.NewClient(&goredis.Options{
					Addr: "127.0.0.1:1", // go-redis would ask the machine's nameserver for a name
					Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
						return d.Dial(ctx, network, "redis.test:1")
					},
				})
				p := NewOwnPool(client, false)
				defer func() {
					expect.OK(t, errors.Join(p.Close(), client.Close()))
					d.Close()
					time.Sleep(time.Minute) // for the servers to end
				}()
				expect.OK(t, echo(t, p.Send, time.Second, "before"))
				time.Sleep(time.Until(moves) + 15*time.Second)
				expect.OK(t, echo(t, p.Send, time.Second, "after"))
				if current.echoes.Load() != 1 {
					t.Error("the request went to the old address")
				}
				if n := old.accepted.Load() + current.accepted.Load(); n > 5 {
					t.Errorf("%d connections, want one each %v and one for the move", n, maxAge)
				}
			})
		})
	}
}
