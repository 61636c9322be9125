package dialer

import (
	"context"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

// checkTimeout limits one probe of CloseDead.
const checkTimeout = 5 * time.Second

// CloseDead reports that a request is late. For each server that owes an answer, it calls probe,
// which is like Config.Probe, until that succeeds or is refused. If the server's older connections have
// stayed silent all that time, it closes them, which ends their requests. A server that is only slow
// answers an older connection first. CloseDead does not wait, and runs one check at a time for a server.
func (d *Dialer) CloseDead(probe func(ctx context.Context, name string) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for c := range d.conns {
		if c.isOverdue() && !d.checking[c.name] {
			d.checking[c.name] = true
			go d.check(c.name, probe)
		}
	}
}

func (d *Dialer) check(name string, probe func(context.Context, string) error) {
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.checking, name)
	}()
	timedProbe := func(ctx context.Context) (began time.Time, err error) {
		began = time.Now()
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		return began, await.Err(ctx, func() error { return probe(ctx, name) })
	}
	for since := time.Now(); time.Since(since) < hedgeFor; {
		began, err := d.Hedge(d.life, timedProbe, func(time.Time) {})
		answered := d.find(name, func(c *conn) bool { return c.dialed.Before(since) && c.heardAt().After(since) })
		refused := err != nil && time.Since(began) < minHedgeDelay
		if len(answered) > 0 || refused {
			return
		}
		if err == nil {
			for _, c := range d.find(name, func(c *conn) bool { return c.dialed.Before(began) && c.heardAt().Before(since) }) {
				closeConn(c)
			}
			return
		}
	}
}
