package redis

import (
	"context"
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/golden"
)

func (c claim) detach(t *testing.T, d time.Duration) error {
	t.Helper()
	r := c.Claim.Claim
	r.TTL = d
	if c.s.Detach(t.Context(), &r); (r.State == driver.Granted) != (r.Err == nil) {
		t.Fatalf("Detach answers %+v", r.Answer)
	}
	return r.Err
}

// resume continues the lock of another claim, with a TTL of a minute.
func (st *store) resume(t *testing.T, of claim) (claim, error) {
	t.Helper()
	c := st.claim(of.Name)
	c.ID = of.ID
	if st.Resume(t.Context(), &c.Claim.Claim); (c.State == driver.Granted) != (c.Err == nil) {
		t.Fatalf("Resume answers %+v", c.Answer)
	}
	return c, c.Err
}

func TestFormatNamespace(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	for _, row := range golden.Rows(t, "redis namespaces") {
		if got := openStore(t, srv.url(row[0])).Namespace(); got != row[1] {
			t.Errorf("the namespace of %s is %q, docs/internals/format.md says %q", row[0], got, row[1])
		}
	}
}

func TestResume_KeepsExpiryAndHandsOver(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, admin, url := t.Context(), srv.admin(), srv.url("?fencing=counter")
	first, second := openStore(t, url), openStore(t, url)
	held := first.lock(t, "n")
	value := admin.Get(ctx, "interlock:{n}").Val()
	must(t, held.detach(t, time.Hour))
	must(t, held.Renew(ctx)) // a late one
	must(t, first.Close())
	second.enqueue(t, "n").free(t)
	waiter := second.enqueue(t, "n")
	resumed, err := second.resume(t, held)
	must(t, err)
	must(t, resumed.Renew(ctx))
	must(t, resumed.detach(t, time.Second))
	if got, left := admin.Get(ctx, "interlock:{n}").Val(), admin.PTTL(ctx, "interlock:{n}").Val(); got != value || left < 50*time.Minute {
		t.Errorf("the lock is %q for %v, want %q for an hour", got, left, value)
	}
	must(t, resumed.Free(ctx))
	waiter.takeOver(t)
}

func TestResume_ReleasedWithMinHold(t *testing.T) {
	t.Parallel()
	s := openStore(t, startServer(t).URL())
	held := s.lock(t, "n")
	held.Keep = time.Minute
	must(t, held.Free(t.Context()))
	if _, err := s.resume(t, held); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("resumed a released lock: %v", err)
	}
}

func TestRecordAndDetach_HookIgnoresContext(t *testing.T) {
	t.Parallel()
	client := goredis.NewClient(&goredis.Options{Addr: startServer(t).Addr()})
	t.Cleanup(func() { client.Close() })
	s := onClient(t, client, Options{})
	held := s.lock(t, "n")
	client.AddHook(argsHook{change: func([]any) {
		select {
		case <-t.Context().Done():
		case <-time.After(20 * time.Second):
			t.Error("the call has not returned 20s after its ctx ended")
		}
	}})
	brief := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	if _, err := s.ReadRecord(brief(), "n"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("ReadRecord: %v", err)
	}
	if s.Detach(brief(), &held.Claim.Claim); held.State != driver.Unknown || !errors.Is(held.Err, context.DeadlineExceeded) {
		t.Errorf("Detach: %+v", held.Answer)
	}
}
