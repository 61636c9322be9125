package testserver

import (
	"strings"
	"testing"
)

func TestZooKeeper(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		z := NeedZooKeeper(t, ZooKeeperOptions{Own: true, Members: n})
		var leader *Member
		eventually(t, "a leader", func() bool { leader = z.Leader(t.Context()); return leader != nil })
		if len(z.Addrs()) != n {
			t.Fatalf("%d members: %q, led by %v", n, z.Addrs(), leader)
		}
		if err := leader.Kill(); err != nil {
			t.Fatal(err)
		}
		if n > 1 {
			eventually(t, "another leader", func() bool { return z.Leader(t.Context()) != nil })
		}
		if err := leader.Restart(); err != nil {
			t.Fatal(err)
		}
		if err := z.Pause(); err != nil {
			t.Fatal(err)
		}
		if err := z.Resume(); err != nil {
			t.Fatal(err)
		}
		if answer, err := Word(t.Context(), leader.Addr(), "ruok"); err != nil || !strings.Contains(answer, "imok") {
			t.Errorf("after all that it says %q, %v", answer, err)
		}
	}
}

func TestZooKeeperWithTLS(t *testing.T) {
	NeedZooKeeper(t, ZooKeeperOptions{TLS: true})
}
