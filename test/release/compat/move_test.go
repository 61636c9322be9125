//go:build compat

package compat

import (
	"fmt"
	"testing"
)

func TestCommand_MoveWithOldAndNewHosts_ExcludesAndTokensGrow(t *testing.T) {
	old, current := buildCommand(t, lastRelease(t)), buildCommand(t, today(t))
	t.Parallel()
	steps := []string{"--url $URL", "--url $URL --second-url $NEW", "--url $NEW --second-url $URL", "--url $NEW"}
	s := newShell(t, urlOf("redis", "?fencing=counter")(t).address)
	s.vars["NEW"] = urlOf("etcd", "?token_base=9000000000000000")(t).address
	turns := []struct {
		program string
		step    int
	}{{old, 0}, {current, 1}, {old, 0}, {old, 1}, {current, 1}, {old, 1}, {current, 2}, {old, 2}, {current, 1}, {old, 2}, {current, 3}, {old, 2}, {old, 3}, {current, 2}}
	var last int64
	for i, turn := range turns {
		holder := s.hold(turn.program, fmt.Sprintf("run %s moved", steps[turn.step]))
		rival := turns[max(i-1, 0)]
		s.start(rival.program, fmt.Sprintf("run %s moved -- $JOB", steps[rival.step])).skips(75)
		holder.finish().exits(0)
		if holder.token() <= last {
			t.Fatalf("turn %d has the token %d after %d", i, holder.token(), last)
		}
		last = holder.token()
	}
}

// One version takes a lock in step 2, which sets the move's record. The other is still in step 1,
// and must issue the new store's tokens from then on.
func TestCommand_MoveRecord_IsReadByTheOtherVersion(t *testing.T) {
	old, current := buildCommand(t, lastRelease(t)), buildCommand(t, today(t))
	t.Parallel()
	for setter, programs := range map[string][2]string{"the release": {old, current}, "today": {current, old}} {
		s := newShell(t, urlOf("redis", "?fencing=counter")(t).address)
		s.vars["NEW"] = urlOf("etcd", "?token_base=9000000000000000")(t).address
		inStep2 := s.start(programs[0], "run --url $NEW --second-url $URL moved -- $JOB")
		inStep2.exits(0)
		inStep1 := s.start(programs[1], "run --url $URL --second-url $NEW moved -- $JOB")
		inStep1.exits(0)
		if inStep1.token() <= inStep2.token() {
			t.Errorf("%s has issued the token %d, and step 1 then has %d", setter, inStep2.token(), inStep1.token())
		}
	}
}
