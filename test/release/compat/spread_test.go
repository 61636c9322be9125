//go:build compat

package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// spreadStart is longer than a process takes to try its first names.
const spreadStart = 6 * time.Second

// spread has each version join a group that the other runs.
func spread(t *testing.T, s server, old, current build) string {
	must(t, bothWays(t, s.address, old, current, func(first, second *peer) error { return checkSpread(first, second, 30*time.Second) }))
	return "ok"
}

// checkSpread has second join first, and then take over from it. Each name must have one leader,
// and the shares must become even.
func checkSpread(first, second *peer, timeout time.Duration) error {
	group := newName()
	names := []string{group + "1", group + "2", group + "3", group + "4", group + "5"}
	peers := []*peer{first, second}
	for i, p := range peers {
		if err := p.do(append([]string{"spread", group}, names...)...); err != nil {
			return err
		}
		time.Sleep(time.Duration(i) * spreadStart)
		if err := awaitOneLeaderEach(peers[:i+1], names, timeout); err != nil {
			return err
		}
	}
	if err := first.do("unspread"); err != nil {
		return err
	}
	return awaitOneLeaderEach(peers[1:], names, timeout)
}

func awaitOneLeaderEach(peers []*peer, names []string, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		var running []string
		var shares []int
		for _, p := range peers {
			reply, err := p.call("ok", append([]string{"running"}, names...)...)
			if err != nil {
				return err
			}
			share := strings.Fields(reply)
			running, shares = append(running, share...), append(shares, len(share))
		}
		slices.Sort(running)
		even := slices.Max(shares)-slices.Min(shares) <= 1
		switch {
		case slices.Equal(running, names) && even:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("%d names have the shares %v", len(names), shares)
		}
	}
}
