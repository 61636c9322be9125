package slot

import (
	"cmp"

	"github.com/interlock-go/lock/driver"
)

// renew answers a Renew. A slot is lost with either of its parts.
func (s *claimState) renew(send sendFunc, c *driver.Claim) driver.Answer {
	requests := make([]*driver.Claim, 0, 2)
	for _, p := range s.held() {
		requests = append(requests, p.request(driver.Renew, c))
	}
	send(requests...)
	if failed := cmp.Or(first(requests, driver.Gone), first(requests, driver.Unknown)); failed != nil {
		return failed.Answer
	}
	s.collect(send, c) // or a session would keep the garbage for as long as the slot
	return s.grant(requests)
}
