package sim

import (
	"math/rand/v2"
	"slices"
	"time"
)

// Fault is a kind of fault.
type Fault string

// The kinds of faults.
const (
	Silence Fault = "silence" // nothing comes through, one way or both, and comes later
	Late    Fault = "late"    // some of what is sent takes 100 to 500 ms
	Cut     Fault = "cut"     // connections are reset
	Forget  Fault = "forget"  // connections fall silent for ever, and neither end is told
	Pause   Fault = "pause"   // a server stops for a while
	Restart Fault = "restart" // a server crashes and comes back with its data
	Wipe    Fault = "wipe"    // a server crashes and comes back without
	Jump    Fault = "jump"    // a server's clock jumps, one of a minority
	Stop    Fault = "stop"    // a client stops for a while
	Kill    Fault = "kill"    // a client dies, and another starts
	Close   Fault = "close"   // a client closes its Locker in the midst of work, and another starts

	// Evict deletes a lock's key. No world has it by itself: it breaks the rules,
	// and so proves that they are looked after.
	Evict Fault = "evict"
)

var faults = []Fault{Silence, Late, Cut, Forget, Pause, Restart, Wipe, Jump, Stop, Kill, Close}

// storm makes faults until the world is over. Each world has some kinds of them
// only: where there is all of it, a few kinds hide the others.
func (w *World) storm() {
	r := w.random("storm", 0)
	var kinds []Fault
	for _, k := range faults {
		if r.IntN(3) == 0 && !slices.Contains(w.o.Spared, k) {
			kinds = append(kinds, k)
		}
	}
	if w.o.Faults != nil {
		kinds = w.o.Faults
	}
	every := time.Duration(1+r.IntN(12)) * time.Second
	w.history.note("", "faults, every %v or so: %v", every, kinds)
	for len(kinds) > 0 && w.over.Err() == nil {
		sleep(w.over, time.Duration(r.Int64N(int64(2*every))))
		if w.over.Err() == nil {
			w.strike(r, kinds[r.IntN(len(kinds))])
		}
	}
}

func (w *World) strike(r *rand.Rand, k Fault) {
	d := 20 * time.Millisecond << r.IntN(11) // up to 20 s
	d += time.Duration(r.Int64N(int64(d)))
	until := time.Now().Add(d)
	s := w.servers[r.IntN(len(w.servers))]
	w.mu.Lock()
	var living []*client
	for _, c := range w.clients {
		if c.killed().IsZero() && c.isOpen() && c.locker != nil {
			living = append(living, c)
		}
	}
	w.mu.Unlock()
	if len(living) == 0 {
		return
	}
	c := living[r.IntN(len(living))]
	l := c.links[slices.Index(w.servers, s)]
	note := w.history.note
	switch k {
	case Silence:
		ways := [][]int{{toServer}, {toClient}, {toServer, toClient}}[r.IntN(3)]
		links := []*link{l}
		if r.IntN(2) == 0 {
			links = c.links
		}
		for _, l := range links {
			note("", "FAULT: %s and %s: silence %s for %v", c.name, l.server.name, [...]string{"on the way there", "on the way back", "both ways"}[len(ways)-1+ways[0]], d)
			for _, way := range ways {
				l.silence(way, until)
			}
		}
	case Late:
		note("", "FAULT: the network is late at times, for %v", 10*d)
		for _, c := range living {
			for _, l := range c.links {
				l.lateUntil(until.Add(9 * d))
			}
		}
	case Cut:
		note("", "FAULT: %s and %s: connections are reset", c.name, s.name)
		l.breaks()
		l.each((*conn).cut)
	case Forget:
		note("", "FAULT: %s and %s: connections are forgotten", c.name, s.name)
		l.breaks()
		l.each((*conn).forget)
	case Pause:
		note("", "FAULT: %s stops for %v", s.name, d)
		s.pause(until)
	case Restart:
		note("", "FAULT: %s crashes, and is back in %v with its data", s.name, d)
		s.crash(until, false)
	case Wipe:
		note("", "FAULT: %s crashes, and is back in %v without its data", s.name, d)
		if !w.redlock {
			w.exempt()
		}
		s.crash(until, true)
	case Jump:
		if by := w.mayJump(s, r); by != 0 {
			note("", "FAULT: the clock of %s jumps by %v", s.name, by)
			s.jump(by)
		}
	case Evict:
		name := w.names[r.IntN(len(w.names))]
		note(name, "FAULT: %s evicts the lock", s.name)
		s.now().Del(keyOf(name))
	case Stop:
		note("", "FAULT: %s stops for %v", c.name, d)
		c.stop(until)
	case Kill, Close:
		if k == Kill {
			note("", "FAULT: %s is killed", c.name)
			c.kill()
		} else {
			go c.shut()
		}
		w.open().employ(1 + r.IntN(3))
	}
}

// mayJump is by how much a clock may jump: not at all for a Redis that is alone,
// and only those of a minority, since nobody sets them right again.
func (w *World) mayJump(s *server, r *rand.Rand) time.Duration {
	n := 1
	for _, o := range w.servers {
		if o != s && o.isWrong() {
			n++
		}
	}
	if n > len(w.servers)-w.quorum() {
		return 0
	}
	by := 50 * time.Millisecond << r.IntN(10) // up to 25 s
	if r.IntN(3) == 0 {
		return -by
	}
	return by
}

// exempt takes all holders out of what the rules say of two: the documentation
// promises nothing to them.
func (w *World) exempt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, a := range w.calls {
		a.exempt = true
	}
}
