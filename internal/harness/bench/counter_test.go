package bench

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/redis"
)

func openCounterStore(t *testing.T) (*store, *testserver.Redis) {
	t.Helper()
	server := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	all, closeAll, err := openTargets(t.Context(), []Target{{URL: server.URL() + "?token_base=1000&fencing=counter&prefix=app:"}}, lock.Open)
	expect.OK(t, err)
	t.Cleanup(closeAll)
	return all[0], server
}

func TestOpenTargets_Counter_OnlyLocksThatAskGetTokens(t *testing.T) {
	s, server := openCounterStore(t)
	var last lock.Token
	for _, l := range []lock.Locker{s.locker, s.peer} {
		plain, err := l.Acquire(expect.Context(t), "n")
		expect.OK(t, err)
		if token, ok := plain.Token(); ok {
			t.Errorf("a lock that asked for no token got %d", token)
		}
		fenced, err := l.Acquire(expect.Context(t), "n", lock.WithToken(), lock.MaxWait(10*time.Second)) // plain has another name
		expect.OK(t, err)
		token, _ := fenced.Token()
		if token <= last {
			t.Errorf("got the token %d after %d", token, last)
		}
		last = token
		expect.OK(t, l.Close())
	}
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	keys, err := client.Keys(t.Context(), "*").Result()
	if err != nil || len(keys) != 1 || !strings.HasSuffix(keys[0], "token") {
		t.Errorf("want only the counter to stay, got %q, %v", keys, err)
	}
}

func TestOpenTargets_OneLockerFails_ErrorSaysWhich(t *testing.T) {
	for name, closesPlain := range map[string]bool{"with counter": false, "without counter": true} {
		t.Run(name, func(t *testing.T) {
			s, _ := openCounterStore(t)
			both := s.locker.(*counterLocker)
			failing := both.Locker
			if closesPlain {
				failing = both.plain
			}
			expect.OK(t, failing.Close())
			_, probeErr := both.TryAcquire(t.Context(), "n")
			r, err := evaluate.Compare(t.Context(), map[string]lock.Locker{"a": both}, evaluate.Options{Rounds: 1, For: time.Millisecond})
			expect.OK(t, err)
			for _, err := range []error{probeErr, r.Results[0].Failed} {
				if !errors.Is(err, lock.ErrClosed) || strings.Contains(err.Error(), "without fencing=counter") != closesPlain {
					t.Errorf("got %v", err)
				}
			}
		})
	}
}
