package zkclient

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

func TestRequestNumbersContinueAfterAReconnect(t *testing.T) {
	t.Parallel()
	var last atomic.Int32
	addr := fakeServer(t, func(xid, op int32) wire.Packet {
		if op == wire.OpSync && last.Swap(xid) >= xid {
			t.Errorf("the session repeats the request number %d", xid)
		}
		return succeed(xid, op)
	})
	s := sessionOn(t, addr)
	for range 3 {
		within(t, waitLimit, "an answer", func() bool { return s.Sync(t.Context(), "/") == nil })
		if sc, _ := s.currentConn(); sc != nil {
			sc.fail(ErrBroken)
		}
	}
}

func TestRequest_CallerGivesUpInAStall_IsNotSent(t *testing.T) {
	t.Parallel()
	p, err := faultproxy.New(fakeServer(t, succeed))
	must(t, err)
	t.Cleanup(p.Close)
	s := sessionOn(t, p.Addr())
	sc, _ := s.currentConn()
	p.SetMode(faultproxy.HoldRequests)
	defer p.SetMode(faultproxy.Pass)
	within(t, waitLimit, "a request is held back", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err := getStat("/").begin(ctx, s, nil)
		return err != nil
	})
	if sc.ctx.Err() != nil {
		t.Error("requests were queued until the connection was closed")
	}
}

func TestRequest_MalformedReply_IsUnansweredAndNotRepeated(t *testing.T) {
	t.Parallel()
	var deletes atomic.Int32
	s := sessionOn(t, fakeServer(t, func(xid, op int32) wire.Packet {
		if op == wire.OpDelete {
			deletes.Add(1)
			return nil
		}
		return succeed(xid, op)
	}))
	if err := s.Delete(t.Context(), "/a", 0); Answered(err) {
		t.Errorf("%v counts as an answer", err)
	}
	must(t, s.Sync(t.Context(), "/"))
	if n := deletes.Load(); n != 1 {
		t.Errorf("the request was sent %d times", n)
	}
}

func TestOnOneConn_Reconnect_Fails(t *testing.T) {
	t.Parallel()
	s := sessionOn(t, fakeServer(t, succeed))
	err := s.OnOneConn(t.Context(), func() error {
		sc, _ := s.currentConn()
		sc.fail(io.EOF)
		must(t, s.Sync(t.Context(), "/"))
		return nil
	})
	if !errors.Is(err, ErrBroken) {
		t.Errorf("got %v, want ErrBroken", err)
	}
}

func TestWatch_ConnectionBreaks_FiresWithoutDeletion(t *testing.T) {
	t.Parallel()
	_, w, err := sessionOn(t, fakeServer(t, succeed)).Watch(t.Context(), "/a")
	must(t, err)
	defer w.Drop()
	w.sc.fail(io.EOF)
	select {
	case <-w.Fired():
	case <-time.After(waitLimit):
		t.Fatal("the watcher did not fire")
	}
	if w.Deleted() {
		t.Error("it reports a deletion")
	}
}

func TestConfirmedAt_RefusedWrite_DoesNotAdvance(t *testing.T) {
	t.Parallel()
	const noNode = -101
	s := sessionOn(t, fakeServer(t, func(xid, op int32) wire.Packet {
		if op == wire.OpDelete {
			return wire.Packet{}.Int(xid).Long(1).Int(noNode)
		}
		return succeed(xid, op)
	}))
	must(t, s.Sync(t.Context(), "/"))
	time.Sleep(2 * tick) // until a write would prove it
	if err := s.Delete(t.Context(), "/a", 0); err == nil || !Answered(err) {
		t.Fatalf("got %v, want a refusal", err)
	}
	if s.ConfirmedAt() != s.createdAt {
		t.Error("a refused write has proven the session")
	}
}
