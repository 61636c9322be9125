package voters

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// Checkup makes the checks of "interlock doctor".
func (g *Group) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	type result struct {
		found []checkup.Finding
		ahead time.Duration // of our clock
		err   error
	}
	results := make([]result, len(g.Servers))
	var running sync.WaitGroup
	for i, s := range g.Servers {
		running.Go(func() {
			v := &results[i]
			trip, err := checkup.Trip(func() error {
				sent := time.Now()
				now, err := s.Client.Time(ctx).Result()
				v.ahead = now.Sub(sent.Add(time.Since(sent) / 2))
				return err
			})
			if err != nil {
				v.err = s.Classify(err)
				return
			}
			v.found, v.err = redisconn.Checkup(ctx, s.Client, s.Addr, g.config.Quarantine)
			v.found = append(v.found, checkup.Slow(trip, lock.DefaultTTL)...)
		})
	}
	running.Wait()
	var all []checkup.Finding
	if !g.config.Quarantine {
		all = append(all, checkup.Finding{
			Grave: true, What: "quarantine=off is set", Why: "a server that has lost its data votes at once, which allows a second holder",
			Mend: "remove quarantine=off from the URL",
		})
	}
	var errs []error
	var first, last time.Duration // of the clocks
	hosts := make(map[string][]string)
	seen := false
	for i, v := range results {
		s := g.Servers[i]
		all = append(all, v.found...)
		errs = append(errs, v.err)
		if host, _, err := net.SplitHostPort(s.Addr); err == nil {
			hosts[host] = append(hosts[host], s.Addr)
		}
		if v.err != nil {
			continue
		}
		if !seen {
			first = v.ahead
			last = v.ahead
			seen = true
		}
		first = min(first, v.ahead)
		last = max(last, v.ahead)
	}
	for _, s := range g.Servers {
		if _, _, wait := s.Quarantine.Seen(); wait > 0 {
			all = append(all, s.quarantineFinding(wait, g.QuarantineLeft() > 0))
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
				Grave: 2*len(addrs) > len(g.Servers), What: fmt.Sprintf("%d of %d servers are on the host %s", len(addrs), len(g.Servers), host),
				Why: "one host failure takes all of them down", Mend: "run each server on a separate host",
			})
		}
	}
	if len(g.Servers)%2 == 0 {
		all = append(all, checkup.Finding{
			What: fmt.Sprintf("there are %d servers, an even number", len(g.Servers)), Why: fmt.Sprintf("they tolerate no more failures than %d would", len(g.Servers)-1), Mend: "add or remove a server",
		})
	}
	return all, errors.Join(errs...)
}

func (s *Server) quarantineFinding(wait time.Duration, noQuorum bool) checkup.Finding {
	f := checkup.Finding{
		Grave: noQuorum, What: fmt.Sprintf("%s: in quarantine after a start or flush: no vote for another %v", s.Addr, wait.Round(time.Second)),
		Why: "the server may have lost locks that are still held; no lock is granted without a quorum", Mend: "wait, and restart no other server meanwhile",
	}
	if s.unmarked.Load() {
		f.What = fmt.Sprintf("%s: in quarantine after a start or flush: no vote for %v, which begins only when a Locker connects", s.Addr, wait.Round(time.Second))
		f.Mend = "start your service, or start the quarantine with: interlock run --url URL warm-up -- true"
	}
	return f
}
