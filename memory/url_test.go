package memory_test

import (
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestClose_LastLockerOfURL_EndsRecordsButNotTokens(t *testing.T) {
	const url = "memory://records?fencing=counter"
	openBackend := func() driver.Store {
		s, err := lock.OpenBackend(t.Context(), url)
		expect.OK(t, err)
		return s
	}
	wantRecord := func(want int64) {
		t.Helper()
		s := openBackend()
		defer s.Close()
		if got, err := s.(driver.Recorder).ReadRecord(t.Context(), "job"); got != want || err != nil {
			t.Errorf("the record is %d, %v; want %d", got, err, want)
		}
	}
	nextToken := func() lock.Token {
		l, err := lock.Open(t.Context(), url)
		expect.OK(t, err)
		defer l.Close()
		h, err := l.TryAcquire(t.Context(), "n")
		expect.OK(t, err)
		token, _ := h.Token()
		return token
	}

	s := openBackend()
	expect.OK(t, s.(driver.Recorder).RaiseRecord(t.Context(), "job", 7))
	before := nextToken()
	wantRecord(7)
	expect.OK(t, s.Close())
	wantRecord(0)
	if after := nextToken(); after <= before {
		t.Errorf("token %d came after %d", after, before)
	}
}
