package redisconn

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestSilences_OnlyTheSentinelThatOwesAnAnswerIsSilent(t *testing.T) {
	for name, c := range map[string]struct {
		then    func(*silences)
		pending []string
		want    bool
	}{
		"it still owes the answer":   {func(*silences) {}, []string{"a"}, true},
		"its question has timed out": {func(s *silences) { s.ended("a", context.DeadlineExceeded) }, []string{"a"}, true},
		"another one is slow":        {func(*silences) {}, []string{"b"}, false},
		"another one is slow too":    {func(*silences) {}, []string{"a", "b"}, false},
		"it has answered late":       {func(s *silences) { s.ended("a", nil) }, []string{"a"}, false},
		"it has refused":             {func(s *silences) { s.ended("a", syscall.ECONNREFUSED) }, []string{"a"}, false},
		"it was not asked for long":  {func(*silences) { time.Sleep(keepSilenceFor) }, []string{"a"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s silences
				s.asked("a")
				time.Sleep(time.Second)
				c.then(&s)
				s.asked("a")
				s.asked("b")
				if got := s.allLast(c.pending, time.Second); got != c.want {
					t.Errorf("%v count as silent: %t", c.pending, got)
				}
			})
		})
	}
}
