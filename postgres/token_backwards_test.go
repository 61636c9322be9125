package postgres

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const wentBackwards = "tokens went backwards: raise token_base"

// loggingLocker returns a Locker that issues tokens, and its log.
func loggingLocker(t *testing.T, url string) (lock.Locker, *lines) {
	t.Helper()
	log := new(lines)
	return lockerOn(t, url, Options{Logger: slog.New(slog.NewTextHandler(log, nil))}, lock.WithToken(), lock.TokenBase(1e14)), log
}

// takeTokens takes locks concurrently, on several sessions.
func takeTokens(t *testing.T, l lock.Locker) {
	t.Helper()
	ctx := expect.Context(t)
	var wg sync.WaitGroup
	for i := range 12 {
		wg.Go(func() {
			h, err := l.Acquire(ctx, fmt.Sprint("n", i%4), lock.TTL(time.Duration(30+i%3)*time.Second))
			if err == nil {
				err = h.Release(ctx)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

func advanceWAL(t *testing.T, s *testserver.Postgres) {
	t.Helper()
	_, err := poolOf(t, s.URL()).Exec(t.Context(), "SELECT pg_logical_emit_message(true, 'test', ''), pg_switch_wal()")
	must(t, err)
}

// Two servers without a common WAL stand for an upgrade by logical replication.
func TestToken_NewServerIsBehind_WarnsOnce(t *testing.T) {
	t.Parallel()
	blue, green := own(t), own(t)
	advanceWAL(t, blue)
	l, log := loggingLocker(t, "postgres://postgres@"+blue.Addr()+","+green.Addr()+"/postgres?sslmode=disable")
	takeTokens(t, l)
	must(t, blue.Kill())
	takeTokens(t, l)
	within(t, 10*time.Second, "the warning", func() bool { return strings.Contains(log.String(), wentBackwards) })
	if strings.Count(log.String(), "\n") != 1 {
		t.Errorf("the log has %q", log.String())
	}
}

func TestToken_Restart_DoesNotWarn(t *testing.T) {
	t.Parallel()
	s := own(t)
	direct, directLog := loggingLocker(t, s.URL())
	pooled, pooledLog := loggingLocker(t, testserver.NeedPgBouncer(t, s, "session", "server_login_retry = 0").URL())
	takeTokens(t, direct)
	takeTokens(t, pooled)
	must(t, s.Kill())
	must(t, s.Restart())
	takeTokens(t, direct)
	takeTokens(t, pooled)
	if log := directLog.String() + pooledLog.String(); log != "" {
		t.Errorf("the log has %q", log)
	}
}

func TestObserveToken_WarnsOnlyOfANewServersFirst(t *testing.T) {
	t.Parallel()
	for events, want := range map[string]int{ // a letter is a login at that server, and with a digit a grant
		"a a2 a1":           0,
		"a a1 b b3 b2":      0,
		"a a1 b b3 a2 b2":   0, // a's grant arrives late
		"a a1 b b3 a b b2":  0, // so does a login
		"a a5 b b1 b2 b b3": 1,
		"a a5 a1 b b3":      1, // a renewal repeats an old token
	} {
		var log lines
		st := &store{o: Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, life: t.Context()}
		for event := range strings.FieldsSeq(events) {
			if len(event) == 1 {
				st.observeServer(event, "00000001")
			} else {
				st.observeToken(event[:1], int64(event[1]-'0'))
			}
		}
		st.bg.Close()
		if got := strings.Count(log.String(), wentBackwards); got != want {
			t.Errorf("%s: got %d warnings, want %d", events, got, want)
		}
	}
}
