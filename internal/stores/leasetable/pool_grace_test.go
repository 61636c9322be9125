package leasetable

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// slowConn takes as long for a statement as its text says, and breaks if ctx ends first.
type slowConn struct {
	Conn
	broken atomic.Bool
}

func (c *slowConn) Exec(ctx context.Context, statement string, _ ...any) (int64, error) {
	d, _ := time.ParseDuration(statement)
	select {
	case <-time.After(d):
		return 1, nil
	case <-ctx.Done():
		c.broken.Store(true)
		return 0, ctx.Err()
	}
}

func (c *slowConn) Ping(context.Context) error { return nil }
func (c *slowConn) Broken() bool               { return c.broken.Load() }
func (c *slowConn) TxStatus() TxStatus         { return TxIdle }
func (c *slowConn) Socket() net.Conn           { return nil }
func (c *slowConn) Release(bool)               {}

func TestExec_LateAnswerKeepsTheLastConnection(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var logins atomic.Int32
		table := &table{dialect: Postgres, pool: newPool(Source{Size: 4, Close: func() {}, Connect: func(context.Context) (Conn, error) {
			if logins.Add(1) > 1 {
				return nil, errors.New("too many connections")
			}
			return new(slowConn), nil
		}})}
		defer table.Close()
		exec := func(takes string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			return table.exec(ctx, takes)
		}
		if err := exec("1ms"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(maxAge)
		began := time.Now()
		if err := exec("7s"); !errors.Is(err, lock.ErrUnavailable) || time.Since(began) != 5*time.Second {
			t.Errorf("a slow statement returned %v after %v", err, time.Since(began))
		}
		if err := exec("1ms"); err != nil {
			t.Errorf("the next statement: %v", err)
		}
	})
}

// Until it tries to connect, the pool cannot know that the server is full.
func TestExec_TimeoutsOnAllConnections_StoreRecovers(t *testing.T) {
	for _, c := range []struct {
		logins int32 // that the server accepts
		stall  string
		within time.Duration
	}{{4, "2s", 2 * time.Second}, {100, "1h", 10 * time.Millisecond}} {
		virtualtime.Test(t, func(t *testing.T) {
			var logins atomic.Int32
			table := &table{dialect: Postgres, pool: newPool(Source{Size: 4, Close: func() {}, Connect: func(context.Context) (Conn, error) {
				if logins.Add(1) > c.logins {
					return nil, errors.New("too many connections")
				}
				return new(slowConn), nil
			}})}
			defer table.Close()
			short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			for range 4 {
				go table.exec(short, c.stall)
			}
			time.Sleep(100 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), c.within)
			defer cancel()
			if err := table.exec(ctx, "1ms"); err != nil {
				t.Errorf("after statements that take %s: %v", c.stall, err)
			}
		})
	}
}
