package errclass

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestDoubt_RefusalCountsOnlyFromAConfirmedAddress(t *testing.T) {
	type login struct {
		after   time.Duration // since the last
		ip      string        // "" makes the lookup fail
		delay   time.Duration // of the lookup
		open    bool          // the connection stays open
		refused bool
	}
	const old, moved = "127.0.0.1", "127.0.0.2"
	healthy, later := login{ip: old, refused: true}, 61*time.Second
	for what, logins := range map[string][]login{
		"DNS fails":         {healthy, {}, {after: later}, {ip: old}, {after: later, ip: old, refused: true}},
		"DNS hangs":         {healthy, {delay: time.Hour}, {after: later, delay: time.Hour}},
		"the name moved":    {healthy, {}, {ip: moved}, {after: later, ip: moved, refused: true}},
		"a connection left": {healthy, {open: true}, {after: later, ip: moved}},
		"DNS becomes slow":  {healthy, {ip: old, delay: time.Second}, {after: time.Second, ip: old, delay: time.Second, refused: true}},
		"DNS is slow":       {{ip: old, delay: time.Second, refused: true}, {ip: old, delay: time.Second, refused: true}},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			var current atomic.Pointer[login]
			d := dialer.New(dialer.Config{
				Dial: func(context.Context, string, string) (net.Conn, error) { c, _ := net.Pipe(); return c, nil },
				Lookup: func(ctx context.Context, _ string) ([]string, error) {
					l := current.Load()
					ctx, cancel := context.WithTimeout(ctx, l.delay)
					defer cancel()
					<-ctx.Done()
					if l.ip == "" {
						return nil, io.EOF
					}
					return []string{l.ip}, nil
				},
			})
			defer d.Close()
			for i, l := range logins {
				current.Store(&l)
				time.Sleep(l.after)
				c, err := d.Dial(t.Context(), "tcp", "db.test:1")
				expect.OK(t, err)
				if !l.open {
					c.Close()
				}
				for _, class := range []error{lock.ErrRefused, lock.ErrUnsupported, lock.ErrNoToken} {
					got := Doubt(d, fmt.Errorf("%w: %w", class, pgError{"28P01", "wrong password"}))
					if errors.Is(got, class) != l.refused || errors.Is(got, lock.ErrUnavailable) == l.refused || SQLState(got) != "28P01" {
						t.Errorf("%s, login %d: got %v", what, i, got)
					}
				}
			}
		})
	}
}
