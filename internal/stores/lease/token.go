package lease

import "time"

// readsPerTick is how often a claim reads the record while it waits for the clock's next tick.
const readsPerTick = 5

// floor returns the least token that a grant on this snapshot may have.
func (c *Config) floor(s *Snapshot) int64 {
	if c.ClockFloor {
		return s.Now.UnixMicro()
	}
	return s.Floor
}

// skipTick keeps a new record from giving the tokens of the tick in which it was first read. A
// record that was deleted in that tick may have given them.
func (e *edit) skipTick() {
	if e.config.ClockFloor && e.Token == 0 {
		e.Token, e.changed = e.base.floor+e.config.Resolution.Microseconds(), true
	}
}

// isTokenEarly reports whether the next token belongs to the next tick. It must wait for that, or the
// successor of this record could give it again. A greater lead comes from a clock that was set back.
func (e *edit) isTokenEarly() bool {
	tick := e.config.Resolution.Microseconds()
	return e.config.ClockFloor && e.Token/tick == e.base.floor/tick+1
}

// postpone replaces the edit of an update whose token is early by one that answers no claim.
func (s *Store) postpone(u *update) {
	u.awaitsTick, u.edit = true, s.newEdit(u.edit.base, u.edit.from)
	if u.edit.skipTick(); !u.edit.changed {
		u.edit = nil
	}
}

// tickPause returns how long updates must pause for the clock's next tick, or 0.
func (s *Store) tickPause(updates []*update) time.Duration {
	for _, u := range updates {
		if u.awaitsTick {
			return s.config.Resolution / readsPerTick
		}
	}
	return 0
}
