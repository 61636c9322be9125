package redlock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

var _ checkup.Patient = (*store)(nil)

// Checkup implements [checkup.Patient].
func (s *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	type result struct {
		found []checkup.Finding
		ahead time.Duration // of our clock
		err   error
	}
	results := make([]result, len(s.nodes))
	var running sync.WaitGroup
	for i, n := range s.nodes {
		running.Go(func() {
			v := &results[i]
			trip, err := checkup.Trip(func() error {
				sent := time.Now()
				now, err := n.client.Time(ctx).Result()
				v.ahead = now.Sub(sent.Add(time.Since(sent) / 2))
				return err
			})
			if err != nil {
				v.err = n.classifyError(err)
				return
			}
			v.found, v.err = redisconn.Checkup(ctx, n.client, n.addr, s.o.Quarantine == On)
			v.found = append(v.found, checkup.Slow(trip, lock.DefaultTTL)...)
		})
	}
	running.Wait()
	var all []checkup.Finding
	if s.o.Quarantine == Off {
		all = append(all, checkup.Finding{
			Grave: true, What: "quarantine=off is set", Why: "a server that has lost its data votes at once, which allows a second holder",
			Mend: "remove quarantine=off from the URL",
		})
	}
	var errs []error
	var first, last time.Duration // of the clocks
	hosts, seen := make(map[string][]string), false
	for i, v := range results {
		n := s.nodes[i]
		all, errs = append(all, v.found...), append(errs, v.err)
		if host, _, err := net.SplitHostPort(n.addr); err == nil {
			hosts[host] = append(hosts[host], n.addr)
		}
		if v.err != nil {
			continue
		}
		if !seen {
			first, last, seen = v.ahead, v.ahead, true
		}
		first, last = min(first, v.ahead), max(last, v.ahead)
	}
	for _, n := range s.nodes {
		if _, _, wait := n.quarantine.seen(); wait > 0 {
			all = append(all, n.quarantineFinding(wait))
		}
	}
	if apart := last - first; apart > 250*time.Millisecond {
		all = append(all, checkup.Finding{
			Grave: true, What: "the servers' clocks are " + apart.Round(time.Millisecond).String() + " apart",
			Why: "a server with more than 500ms of clock skew loses its vote, and stepping its clock can expire locks early", Mend: "enable NTP on each host: timedatectl set-ntp true",
		})
	}
	for host, addrs := range hosts {
		if len(addrs) > 1 {
			all = append(all, checkup.Finding{
				Grave: 2*len(addrs) > len(s.nodes), What: fmt.Sprintf("%d of %d servers are on the host %s", len(addrs), len(s.nodes), host),
				Why: "one host failure takes all of them down", Mend: "run each server on a separate host",
			})
		}
	}
	if len(s.nodes)%2 == 0 {
		all = append(all, checkup.Finding{
			What: fmt.Sprintf("there are %d servers, an even number", len(s.nodes)), Why: fmt.Sprintf("they tolerate no more failures than %d would", len(s.nodes)-1), Mend: "add or remove a server",
		})
	}
	return all, errors.Join(errs...)
}

func (n *node) quarantineFinding(wait time.Duration) checkup.Finding {
	f := checkup.Finding{
		Grave: n.s.quarantineLeft() > 0, What: fmt.Sprintf("%s: in quarantine after a start or flush: no vote for another %v", n.addr, wait.Round(time.Second)),
		Why: "the server may have lost locks that are still held; no lock is granted without a quorum", Mend: "wait, and restart no other server meanwhile",
	}
	if n.unmarked.Load() {
		f.What = fmt.Sprintf("%s: in quarantine after a start or flush: no vote for %v, which begins only when a Locker connects", n.addr, wait.Round(time.Second))
		f.Mend = "start your service, or start the quarantine with: interlock run --url URL warm-up -- true"
	}
	return f
}
