package file

import (
	"strconv"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestNextToken_WaitingCallsShareOneWrite(t *testing.T) {
	t.Parallel()
	const calls = 8
	s, ahead := newTestStore(t, t.TempDir()), time.Now().Add(time.Hour).UnixMicro()
	tokens := make(chan int64, calls)
	s.tokens.writing.Lock()
	for i := range calls {
		floor := ahead + int64(i)
		go func() {
			token, err := s.nextToken(floor, strconv.Itoa(i), "")
			if err != nil {
				t.Error(err)
			}
			tokens <- token
		}()
		expect.Within(t, time.Minute, "the call waits for the next write", func() bool {
			s.tokens.mu.Lock()
			defer s.tokens.mu.Unlock()
			return s.tokens.next != nil && s.tokens.next.floor == floor
		})
	}
	s.tokens.writing.Unlock()
	for range calls {
		if got := within(t, time.Minute, "token", tokens); got != ahead+calls {
			t.Errorf("got token %d, want %d: one above the greatest floor", got, ahead+calls)
		}
	}
	if later := expect.Take(t, s, "0"); later.Token != ahead+calls+1 {
		t.Errorf("a later acquisition got token %d, want %d", later.Token, ahead+calls+1)
	}
}
