package transport

import (
	"slices"
	"testing"
	"time"
)

func TestNext_LateServers_AreSkippedUnlessAllAre(t *testing.T) {
	for _, c := range []struct{ late, want []string }{
		{nil, []string{"b", "c", "a", "b"}},
		{[]string{"b"}, []string{"c", "a", "c", "a"}},
		{[]string{"a", "b", "c"}, []string{"b", "c", "a", "b"}},
	} {
		var servers connector
		for _, addr := range []string{"a", "b", "c"} {
			s := &serverConn{addr: addr}
			asked := time.Now().Add(time.Hour) // not late, however slow the test is
			if slices.Contains(c.late, addr) {
				asked = time.Now().Add(-minHedgeDelay)
			}
			s.asked.Store(&asked)
			servers.routes = append(servers.routes, &route{conn: s})
		}
		var got []string
		for range c.want {
			got = append(got, servers.nextLocked().addr)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("with %q late: got %q, want %q", c.late, got, c.want)
		}
	}
}
