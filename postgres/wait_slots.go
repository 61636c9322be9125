package postgres

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// gatePollInterval is the longest pause between two tries for a semaphore's gate.
const gatePollInterval = 100 * time.Millisecond

// pollGate waits for the gate of a [slot.Numbered] semaphore on the shared session. A waiter
// scans the slots there anyway, so blocking at the server would double its connections.
func (st *store) pollGate(ctx context.Context, c *driver.Claim) {
	pause := backoff.Exponential{Min: gatePollInterval / 8, Max: gatePollInterval}
	for {
		select {
		case <-time.After(pause.Next()):
		case <-ctx.Done():
			return
		}
		c.Sent = driver.Now()
		st.Do(ctx, []*driver.Claim{c})
		switch c.State {
		case driver.Held:
		case driver.Granted:
			return
		default: // the next Take or Free resolves it
			c.Answer = driver.Answer{State: driver.Queued}
			return
		}
	}
}
