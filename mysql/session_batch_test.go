package mysql

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Each caller gets its own answer, and the request of one that has left is not sent.
func waitingCallsShare(t *testing.T, server *testserver.MariaDB) {
	const names = 40
	p, err := faultproxy.New(server.Addrs()[0])
	must(t, err)
	defer p.Close()
	config, err := client.ParseDSN(server.DSN())
	must(t, err)
	config.Addr = p.Addr()
	s, err := newStore(t.Context(), config, Options{})
	must(t, err)
	defer s.Close()
	other := openStore(t, server)
	named := func(i int, id string) *driver.Claim {
		c := claim(t, id)
		c.Name += strconv.Itoa(i)
		return c
	}
	for i := 1; i < names; i += 2 {
		do(t, other, named(i, "other"), driver.Take, driver.Granted)
	}
	held := claim(t, "held")
	do(t, s, held, driver.Take, driver.Granted)

	on := held.Data.(*session)
	on.turn <- struct{}{}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var calls sync.WaitGroup
	var claims [names][2]*driver.Claim
	for i := range claims {
		for j := range claims[i] {
			c := named(i, strconv.Itoa(j))
			claims[i][j] = c
			calls.Go(func() { s.Do(ctx, []*driver.Claim{c}) })
		}
	}
	expect.Within(t, time.Minute, "all calls wait", func() bool {
		on.mu.Lock()
		defer on.mu.Unlock()
		return len(on.pending) == 2*names
	})
	ended, end := context.WithCancel(ctx)
	end()
	s.Do(ended, []*driver.Claim{named(names, "left")})
	before := p.Requests()
	<-on.turn
	calls.Wait()

	if n := p.Requests() - before; n > names/4 { // two, and perhaps pings
		t.Errorf("%d calls took %d statements", 2*names, n)
	}
	for i, pair := range claims {
		states := map[driver.State]int{}
		for _, c := range pair {
			states[c.State]++
		}
		if granted := 1 - i%2; states[driver.Granted] != granted || states[driver.Held] != 2-granted {
			t.Errorf("name %d: got the states %v, want %d granted and the rest held", i, states, granted)
		}
	}
	do(t, other, named(names, "other"), driver.Take, driver.Granted)
}
