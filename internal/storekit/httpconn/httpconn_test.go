package httpconn

import (
	"context"
	"errors"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

type client struct {
	*Monitor
	running, replaced atomic.Int64
}

func newClient(t *testing.T) *client {
	d := dialer.New(dialer.Config{})
	t.Cleanup(d.Close)
	c := &client{Monitor: ForDialer(func(err error) (status int) {
		if err != nil {
			status, _ = strconv.Atoi(err.Error())
		}
		return status
	}, d)}
	c.replace = func() { c.replaced.Add(1) }
	t.Cleanup(c.Close)
	return c
}

// send gets no reply if status is 0.
func (c *client) send(timeout time.Duration, reused bool, status int) {
	c.running.Add(1)
	defer c.running.Add(-1)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c.Do(ctx, func(ctx context.Context) (int, error) {
		httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{Reused: reused})
		if status == 0 {
			<-ctx.Done()
			return 0, ctx.Err()
		}
		return 0, errors.New(strconv.Itoa(status))
	})
}

func TestDo_SilentOrFailingServerIsReplacedOnce(t *testing.T) {
	for _, s := range []struct {
		timeout             time.Duration
		status              int
		reused, otherServed bool
		want                int64
	}{
		{timeout: time.Second, want: 1},
		{timeout: time.Second, reused: true, want: 1},
		{timeout: time.Second, status: 503, want: 1},
		{timeout: time.Second, status: 429},
		{timeout: time.Second, otherServed: true},
		{timeout: 50 * time.Millisecond, reused: true},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			c := newClient(t)
			if s.otherServed {
				time.AfterFunc(time.Millisecond, func() { c.send(time.Second, true, 404) })
			}
			c.send(s.timeout, s.reused, s.status)
			if got := c.replaced.Load(); got != s.want {
				t.Errorf("%+v: replaced %d times", s, got)
			}
		})
	}
}

func TestDo_AbandonedRequestsAreBoundedAndEnd(t *testing.T) {
	for event, end := range map[string]func(*client){
		"Close":            (*client).Close,
		"a new connection": func(c *client) { c.send(time.Second, false, 404) },
		"the timeout":      func(*client) { time.Sleep(abandonedTimeout) },
	} {
		virtualtime.Test(t, func(t *testing.T) {
			c := newClient(t)
			for range 100 {
				go c.send(50*time.Millisecond, true, 0)
			}
			time.Sleep(time.Minute)
			before := c.running.Load()
			end(c)
			time.Sleep(time.Millisecond)
			if after := c.running.Load(); before != maxAbandoned || after != 0 {
				t.Errorf("%d requests run before %s, and %d after", before, event, after)
			}
		})
	}
}
