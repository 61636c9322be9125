package redlock

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func nextToken(t *testing.T, l lock.Locker) lock.Token {
	t.Helper()
	h, err := l.Acquire(expect.Context(t), "n", lock.MaxWait(20*time.Second))
	must(t, err)
	token, _ := h.Token()
	must(t, h.Release(t.Context()))
	return token
}

func TestTokensGrowAcrossMajorities(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	last := lock.Token(time.Now().Add(time.Hour).UnixMicro()) // so that the servers' time does not help
	must(t, admin(t, ss[1].Addr()).Set(t.Context(), "interlock:token", int64(last), 0).Err())
	for down := range ss {
		ps, via := proxies(t, ss.addrs())
		ps[down].SetMode(faultproxy.Refuse)
		token := nextToken(t, open1(t, urlOf(via, "quarantine=off&fencing=counter")))
		if token <= last {
			t.Errorf("without server %d: token %d after %d", down, token, last)
		}
		last = token
	}
}

func TestTokensGrowAfterAllCountersAreLost(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	l := open1(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter"))
	if level := l.Guarantees().Fencing; level != lock.FencingVolatile {
		t.Errorf("fencing level %v", level)
	}
	before := nextToken(t, l)
	must(t, ss.each((*testserver.Redis).Kill))
	must(t, ss.each((*testserver.Redis).Restart))
	if after := nextToken(t, l); before <= 0 || after <= before {
		t.Errorf("token %d after %d", after, before)
	}
}

func TestInvalidCounterIsRefused(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	l, c := open1(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter")), admin(t, ss[0].Addr())
	for i, value := range []string{"", "text", "-1", "1.5", "9007199254740991"} {
		must(t, c.Set(t.Context(), "interlock:token", value, 0).Err())
		if _, err := l.TryAcquire(t.Context(), fmt.Sprint(i)); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "counter") {
			t.Errorf("counter %q: %v", value, err)
		}
	}
}

// With one of three servers unreachable, nobody can say which of the other two has the right time.
func TestToken_OneClockIsAhead(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{FakeClock: true})
	must(t, ss[0].Jump(time.Hour))
	must(t, ss[2].Kill())
	token := nextToken(t, open1(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter&max_ttl=2s&ttl=2s")))
	if ahead := time.Until(time.UnixMicro(int64(token))); ahead.Abs() > time.Minute {
		t.Errorf("the token is %v ahead of the time", ahead)
	}
}
