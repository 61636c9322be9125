package mongodb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func proxyFor(t *testing.T, addr string) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.New(addr)
	expect.OK(t, err)
	t.Cleanup(p.Close)
	return p
}

func TestMonitor_ClosedDuringHandshake_SuggestsTLS(t *testing.T) {
	for _, cause := range []error{io.EOF, syscall.ECONNRESET, context.Canceled} {
		c := new(conn)
		monitor := c.monitor(options.Client().SetHosts([]string{"db:27017"}))
		monitor.ServerHeartbeatFailed(&event.ServerHeartbeatFailedEvent{ConnectionID: "db:27017[-1]", Failure: fmt.Errorf("incomplete read: %w", cause)})
		err := context.Cause(c.unreachable)
		wantError(t, cause.Error(), err, lock.ErrUnavailable, "check that tls")
		if errors.Is(err, context.Canceled) {
			t.Errorf("the caller has canceled nothing, but gets %v", err)
		}
	}
}

func TestConnections_Extra(t *testing.T) {
	t.Parallel()
	addr := testserver.NeedMongoDB(t, testserver.MongoDBOptions{NoLogin: true}).Members[0].Addr()

	t.Run("one host refuses and one is down", func(t *testing.T) {
		down := proxyFor(t, addr)
		down.SetMode(faultproxy.Refuse)
		_, err := lock.Open(expect.Context(t), "mongodb://"+addr+","+down.Addr()+"/?replicaSet=rs0")
		if wantError(t, "Open", err, lock.ErrUnavailable, "replica set is"); errors.Is(err, lock.ErrRefused) {
			t.Errorf("Open gives up: %v", err)
		}
		_, err = lock.Open(expect.Context(t), "mongodb://"+addr+"/?replicaSet=rs0")
		wantError(t, "Open without the host that is down", err, lock.ErrRefused, "replica set is")
	})

	for name, stall := range map[string]time.Duration{"caller gives up": time.Second, "requests time out": 12 * time.Second} {
		t.Run(name+" on a full server", func(t *testing.T) {
			network := proxyFor(t, addr)
			door := proxyFor(t, network.Addr())
			l := lockerAt(t, "mongodb://"+door.Addr())
			h, err := l.Acquire(expect.Context(t), name)
			expect.OK(t, err)
			door.SetMode(faultproxy.Refuse)
			network.SetMode(faultproxy.HoldReplies)
			for end := time.Now().Add(stall); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				_, err := lock.Inspect(ctx, l, "other")
				cancel()
				wantError(t, "Inspect", err, lock.ErrUnavailable, "")
			}
			network.SetMode(faultproxy.Pass)
			expect.Within(t, 15*time.Second, "a renewal", func() bool { return h.Confirm(t.Context()) == nil })
		})
	}
}
