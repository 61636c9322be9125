package memstore

import (
	"time"

	"github.com/interlock-go/lock/driver"
)

func (s *Store) renew(c *driver.Claim) {
	p := find(s.queue(c.Name), c.ID)
	if p == nil || p.token == 0 {
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
		return
	}
	if p.revoked {
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrRevoked}
		return
	}
	p.renew(c.TTL)
	c.Answer = driver.Answer{State: driver.Granted, Token: p.token}
}

// renew never shortens the time that is left: the request may be old.
func (p *claimState) renew(ttl time.Duration) {
	if until := driver.Now().Add(ttl); until.Sub(p.until) > 0 && !p.revoked {
		p.until = until
	}
}
