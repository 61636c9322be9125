//go:build unix

package main

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/memory"
)

// TestStatusListAndBreak looks at a lock from its first holder to its end.
func TestStatusListAndBreak(t *testing.T) {
	url := "--url=" + fileURL(t)
	state := func(args ...string) (states []string) {
		t.Helper()
		out, errOut, code := look(t, append(args, url, "--json")...)
		for text := range strings.Lines(out) {
			var l entryLine
			if err := json.Unmarshal([]byte(text), &l); err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			states = append(states, l.Name+" "+l.State+" "+l.Owner)
		}
		if want := map[bool]int{true: exitFree, false: 0}[len(states) == 0 && args[0] == "status"]; code != want {
			t.Errorf("%v: exit code %d, want %d\n%s%s", args, code, want, out, errOut)
		}
		return states
	}
	if got := append(state("status", "a"), state("list")...); got != nil {
		t.Errorf("on a new store there is %q", got)
	}
	dir := strings.TrimPrefix(url, "--url=")
	a := start(t, dir, "--owner", "old", "--ttl", "600ms", "a", "--", "sh", "-c", "echo runs; exec sleep 100")
	a.expect("runs")
	b := start(t, dir, "--owner", "young", "b", "--", "sh", "-c", "echo runs; exec sleep 100")
	b.expect("runs")
	if got := state("status", "a"); !slices.Equal(got, []string{"a held old"}) {
		t.Errorf("status: %q", got)
	}
	if got := state("list"); !slices.Equal(got, []string{"a held old", "b held young"}) {
		t.Errorf("list: %q", got)
	}
	if got := state("list", "b"); !slices.Equal(got, []string{"b held young"}) {
		t.Errorf("list with a prefix: %q", got)
	}
	if out, _, _ := look(t, "list", "-n", "1", url); !strings.Contains(out, "old") || strings.Contains(out, "young") || !strings.Contains(out, "and 1 more") {
		t.Errorf("the oldest alone: %s", out)
	}
	if _, errOut, code := look(t, "break", url, "a"); code != exitMisuse || !strings.Contains(errOut, "--yes") {
		t.Errorf("break without a terminal: exit code %d\n%s", code, errOut)
	}
	if out, errOut, code := look(t, "break", "--yes", url, "a"); code != 0 || !strings.Contains(out, "old") || !strings.Contains(errOut, "revoked from") {
		t.Errorf("break: exit code %d\n%s%s", code, out, errOut)
	}
	a.mustEnd(exitLost)
	if text := a.errors(); !strings.Contains(text, "revoked by Break") {
		t.Errorf("the holder was told %s", text)
	}
	if _, errOut, code := look(t, "break", "--yes", url, "a"); code != exitFree {
		t.Errorf("break of a free lock: exit code %d\n%s", code, errOut)
	}
	if _, errOut, code := look(t, "status", "--url=redsi://x", "a"); code != exitMisuse {
		t.Errorf("a mistaken URL: exit code %d\n%s", code, errOut)
	}
}

func TestTableFitsTheTerminal(t *testing.T) {
	rows := [][]string{{"NAME", "STATE", "OWNER"}, {strings.Repeat("n", 100), "held", "web-1:4711"}}
	for terminal, want := range map[int]int{0: 119, 40: 40, 10: 25} { // the last is too narrow
		widest := 0
		for text := range strings.Lines(table(rows, terminal, 0, 2)) {
			widest = max(widest, len([]rune(text))-1)
		}
		if widest != want {
			t.Errorf("in %d columns the table has %d, want %d", terminal, widest, want)
		}
	}
}

// slow answers Inspect with a holder that has released its slot meanwhile.
type slow struct {
	*memory.Store
	gone []lock.Entry
}

func (s *slow) Inspect(ctx context.Context, name string) ([]lock.Entry, error) {
	all, err := s.Store.Inspect(ctx, name)
	all, s.gone = append(s.gone, all...), nil
	return all, err
}

// Break takes a semaphore away from all its holders, though one has released it meanwhile.
func TestBreakOfSlots(t *testing.T) {
	s := &slow{Store: memory.NewStore()}
	l, err := lock.New(s)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var had []*lock.Handle
	for range 3 {
		h, err := l.Acquire(expect.Context(t), "n", lock.Slots(3), lock.TTL(6*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		had = append(had, h)
	}
	all, err := lock.Inspect(t.Context(), l, "n")
	if err != nil {
		t.Fatal(err)
	}
	s.gone = all[:1]
	if err := had[0].Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, h := range had[1:] {
		context.AfterFunc(h.Context(), func() { _ = h.Release(context.Background()) })
	}
	cmd, out := new(cobra.Command), new(strings.Builder)
	cmd.SetOut(out)
	cmd.SetErr(out)
	if code, err := (&breakOptions{yes: true}).breakLock(t.Context(), cmd, l, "n"); code != 0 || err != nil || had[1].Err() == nil || had[2].Err() == nil {
		t.Errorf("exit code %d, %v; the holders: %v, %v\n%s", code, err, had[1].Err(), had[2].Err(), out)
	}
	s.gone = all
	if code, err := (&breakOptions{yes: true}).breakLock(t.Context(), cmd, l, "n"); code != exitFree || err != nil {
		t.Errorf("all holders have released it meanwhile: exit code %d, %v", code, err)
	}
}
