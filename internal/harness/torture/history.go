package torture

import (
	"slices"
	"time"
)

// A moment is a time by the clock of now, which is the same for all processes.
type moment = time.Duration

// hold is one acquisition, as its client reported it.
type hold struct {
	client string
	caller int // of all clients
	id     int64
	name   string
	others int    // see driver.Claim
	want   moment // Acquire was called

	got   moment // after Acquire had returned the lock; 0 if it did not
	token int64
	slot  int
	trust moment // just before Handle.Err returned nil for the last time
	how   string // how the trust ended: "freed", "lost", or "" if the client died before it said so
	over  moment // when Release or a failed Acquire had returned, the loss was seen, or the client was killed; 0 if none of these
	err   string // of Acquire or Release
}

// addition is an addition to a guarded number that was confirmed to the client.
type addition struct {
	client       string
	caller       int
	name         string
	from, to     moment // when the read was sent, and when the write was answered
	value, token int64  // value is what was read
}

// fault is a fault of a client, of the store or of the machine.
type fault struct {
	from, to moment
	what     string
	kind     string // what, without the client
	client   string // "" for all
}

// history is all that happened.
type history struct {
	holds     []*hold
	additions []*addition
	broken    []Violation // reported by the clients themselves
	faults    []fault
	numbers   map[string]*number
	sizes     []size // of the client that is never killed
	ready     moment // when the first clients had opened the store: to start them keeps the machine busy
	until     moment // when the clients were told to end
	deaths    bool   // the only faults were that holders were killed or stopped

	// recovery is how long after a fault the entries of clients that died or were cut off
	// may live. After that, all must be well again.
	recovery time.Duration
}

func (h *history) grants() (n int) {
	for _, a := range h.holds {
		if a.got != 0 {
			n++
		}
	}
	return n
}

// stuck is how long a lock may be free while somebody wants it.
const stuck = 2 * time.Second

// unused finds locks that were free for too long while somebody wanted them and all was
// well. It also returns the longest such time, and how long all was well.
func (h *history) unused() (found []Violation, longest, judged Seconds) {
	calm := h.calm()
	for _, c := range calm {
		judged += Seconds(c.to - c.from)
	}
	byName := map[string][]*hold{}
	for _, a := range h.holds {
		byName[a.name] = append(byName[a.name], a)
	}
	for name, all := range byName {
		granted := slices.DeleteFunc(slices.Clone(all), func(a *hold) bool { return a.got == 0 })
		slices.SortFunc(granted, func(a, b *hold) int { return int(a.got - b.got) })
		for _, free := range h.free(granted) {
			for _, c := range calm {
				from, to := max(free.from, c.from), min(free.to, c.to)
				if from >= to { // true for nearly all pairs
					continue
				}
				waited, who := waited(all, from, to)
				longest = max(longest, Seconds(waited))
				if waited > stuck {
					v := Violation{at: to, What: "lock " + name + " was free for " + brief(waited) + " while " + who.who() + " waited, with no fault active"}
					v.holds = []*hold{who}
					for _, before := range granted {
						if before.got < free.to {
							v.holds = []*hold{before, who}
						}
					}
					found = append(found, v)
				}
			}
		}
	}
	return found, longest, judged
}

// successors finds locks that had no holder for too long while somebody waited, counted
// from the last trust of the holder before, which may have died or been stopped. It also
// returns the longest such time.
func (h *history) successors() (late []Violation, longest Seconds) {
	byName := map[string][]*hold{}
	for _, a := range h.holds {
		byName[a.name] = append(byName[a.name], a)
	}
	for name, all := range byName {
		granted := slices.DeleteFunc(slices.Clone(all), func(a *hold) bool { return a.got == 0 })
		slices.SortFunc(granted, func(a, b *hold) int { return int(a.got - b.got) })
		var last *hold
		for _, a := range granted {
			if last != nil {
				waited, _ := waited(all, last.trust, a.got)
				longest = max(longest, Seconds(waited))
				if waited > h.recovery+stuck {
					late = append(late, Violation{at: a.got, What: "lock " + name + " had no holder for " + brief(waited) + " after " + last.who(), holds: []*hold{last, a}})
				}
			}
			if last == nil || a.trust > last.trust {
				last = a
			}
		}
	}
	return late, longest
}

// free returns the times in which no client held the lock.
func (h *history) free(granted []*hold) (free []fault) {
	from := moment(0)
	for _, a := range granted {
		free = append(free, fault{from: from, to: a.got})
		from = max(from, a.trust, a.over)
		if a.over == 0 && a.trust+h.recovery > h.until {
			return free // it is held at the end
		}
	}
	return append(free, fault{from: from, to: h.until})
}

// waited returns the acquisition that waited longest between two moments, and how long.
func waited(all []*hold, from, to moment) (longest time.Duration, who *hold) {
	for _, a := range all {
		end := a.over
		if a.got != 0 {
			end = a.got
		} else if end == 0 {
			end = to // it still waits, or its client was killed, which is a fault
		}
		if d := min(end, to) - max(a.want, from); d > longest {
			longest, who = d, a
		}
	}
	return longest, who
}

// calm returns the times in which the store and all clients were well.
func (h *history) calm() (calm []fault) {
	slices.SortFunc(h.faults, func(a, b fault) int { return int(a.from - b.from) })
	from := h.ready
	for _, f := range h.faults {
		if f.from > from {
			calm = append(calm, fault{from: from, to: f.from})
		}
		from = max(from, f.to+h.recovery)
	}
	if h.until > from {
		calm = append(calm, fault{from: from, to: h.until})
	}
	return calm
}
