package dialer

import "time"

// CloseUnused closes the connections that have been idle for maxIdle, except for the one that was used
// last, until d is closed. It is for a client that notices when an idle connection is closed.
func (d *Dialer) CloseUnused(maxIdle time.Duration) {
	for ticks := time.Tick(maxIdle / 5); ; {
		select {
		case <-ticks:
		case <-d.life.Done():
			return
		}
		for _, c := range d.unused(maxIdle) {
			closeConn(c)
		}
	}
}

func (d *Dialer) unused(maxIdle time.Duration) (unused []*conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var last *conn
	for c := range d.conns {
		if last == nil || c.heardAt().After(last.heardAt()) {
			last = c
		}
	}
	for c := range d.conns {
		if c != last && c.waiting.Load() == 0 && min(time.Since(c.heardAt()), time.Since(c.opened)) >= maxIdle {
			unused = append(unused, c)
		}
	}
	return unused
}
