package torture

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// fault begins a random fault.
func (s *storm) fault() {
	lasts := 50*time.Millisecond + time.Duration(s.below(int(s.TTL*3/2)))
	servers := len(s.Servers)
	if s.Late > 0 {
		servers += 8 // choose late more often: it is the worst for such a store
	}
	if n := s.below(9 + servers); n >= 9 {
		if n -= 9; n >= servers || n >= len(s.Servers) {
			s.late(lasts)
		} else {
			s.breakServer(s.Servers[n], lasts)
		}
		return
	}
	place, kind, seed := s.below(len(s.places)), s.below(9), uint64(s.below(1<<62))
	s.faults.Go(func() { s.strike(place, kind, seed, lasts) })
}

func (s *storm) breakServer(b Breakage, lasts time.Duration) {
	do := func() {
		if !b.Busy.TryLock() {
			return
		}
		defer b.Busy.Unlock()
		s.during(nil, b.What, func() {
			if err := b.Do(func() { time.Sleep(lasts) }); err != nil {
				s.fail(fmt.Errorf("%s: %w", b.What, err))
			}
		})
	}
	if b.Alone {
		s.faults.Wait()
		do()
		return
	}
	s.faults.Go(do)
}

// during calls do, and records that there was a fault meanwhile, of c or, if that is nil,
// of all clients.
func (s *storm) during(c *process, kind string, do func()) {
	f := fault{from: now(), kind: kind, what: kind}
	if c != nil {
		f.client, f.what = c.name, kind+" of "+c.name
	}
	do()
	f.to = now()
	s.note(f)
}

// strikeHolder kills or stops a client that has a lock.
func (s *storm) strikeHolder() {
	var who []int
	s.mu.Lock()
	for place, c := range s.places {
		for _, a := range c.open {
			if a.got != 0 && a.over == 0 {
				who = append(who, place)
				break
			}
		}
	}
	s.mu.Unlock()
	if len(who) > 0 {
		s.strike(who[s.below(len(who))], s.below(2), uint64(s.below(1<<62)), s.TTL)
	}
}

// strike does something to a client, unless it has a fault already.
func (s *storm) strike(place, kind int, seed uint64, lasts time.Duration) {
	s.mu.Lock()
	c := s.places[place]
	s.mu.Unlock()
	if !c.busy.TryLock() {
		return
	}
	defer c.busy.Unlock()
	defer c.network(faultproxy.Pass) // everywhere skips a busy client, also when it ends a delay
	network := func(what string, m faultproxy.Mode) {
		s.during(c, what, func() {
			c.network(m)
			time.Sleep(lasts)
			c.network(faultproxy.Pass)
		})
	}
	if len(c.proxies) == 0 {
		kind %= 3
	}
	if place == 0 && s.Only == "" || s.oneProcess { // never kill the client that shows growth, nor one with the store in its memory
		kind = max(kind, 1)
		if kind == 3 {
			kind = 4
		}
	}
	switch kind {
	case 0:
		s.during(c, "kill -9", func() { s.kill(c) })
		s.spawn(place, seed)
	case 1, 2:
		s.during(c, "stop", func() { s.stop(c, lasts+s.TTL/2) })
	case 3: // like a power cut: the servers do not notice the end
		s.during(c, "silence and death", func() {
			c.network(faultproxy.Blackhole)
			s.kill(c)
			time.Sleep(lasts)
		})
		s.spawn(place, seed)
	case 4:
		s.during(c, "cut connections", func() {
			for _, p := range c.proxies {
				p.Cut()
			}
		})
	case 5:
		network("silent connections", faultproxy.Blackhole)
	case 6:
		network("lost answers", faultproxy.DropReplies)
	case 7:
		network("late answers", faultproxy.HoldReplies)
	case 8:
		network("slow connections", faultproxy.Delay(min(lasts/4, s.TTL/8)))
	}
}

// stop pauses a client. It also delays the client's last writes to the numbers until the
// end of the pause, when another may have the lock.
func (s *storm) stop(c *process, lasts time.Duration) {
	c.writes.Lock()
	defer c.writes.Unlock()
	time.Sleep(s.TTL / 10)
	_ = c.Stop() // if the system cannot do that, the writes are late all the same
	time.Sleep(lasts)
	_ = c.Continue()
}

func (c *process) network(m faultproxy.Mode) {
	for _, p := range c.proxies {
		p.SetMode(m)
	}
}

// late delays the answers of some servers to all clients, again and again, each time of
// other servers.
func (s *storm) late(lasts time.Duration) {
	r := rand.New(rand.NewPCG(uint64(s.below(1<<62)), 0))
	s.faults.Go(func() {
		s.during(nil, fmt.Sprintf("%d of %d servers are late", s.Late, len(s.address.servers)), func() {
			for end := now() + lasts; now() < end; {
				which := r.Perm(len(s.address.servers))[:s.Late]
				s.everywhere(which, faultproxy.HoldReplies)
				time.Sleep(10*time.Millisecond + time.Duration(r.Int64N(int64(s.TTL/3))))
				s.everywhere(which, faultproxy.Pass)
				time.Sleep(time.Duration(r.Int64N(int64(s.TTL / 6))))
			}
		})
	})
}

// everywhere sets the mode of the proxies before some servers, for each client that has
// no fault of its own.
func (s *storm) everywhere(servers []int, m faultproxy.Mode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.places {
		if c.busy.TryLock() {
			for _, n := range servers {
				c.proxies[n].SetMode(m)
			}
			c.busy.Unlock()
		}
	}
}
