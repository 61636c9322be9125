package replicas

import (
	"context"
	"errors"
	"sync"
	"syscall"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// InfoOf returns the answer of the server at addr to INFO replication. It obeys ctx.
type InfoOf func(ctx context.Context, addr string) (string, error)

// finding is what a replica says of itself.
type finding int

const (
	unclear finding = iota // it refuses the login, or is a master with another history
	noAnswer
	harmless // it is down, is starting, has long been detached, or is the former master
	attached // by another address, or by now; or it is the master itself
	justLeft // it has just lost its link, or still follows the former master
	tookOver // it has replaced the master
)

// probe asks the servers at addrs, in parallel, what they are to the master of q.
func probe(ctx context.Context, infoOf InfoOf, addrs []string, q *Question) []finding {
	ctx, cancel := context.WithTimeout(ctx, q.timeout())
	defer cancel()
	findings := make([]finding, len(addrs))
	var all sync.WaitGroup
	for i, addr := range addrs {
		if addr == "" {
			continue
		}
		all.Go(func() {
			switch text, err := infoOf(ctx, addr); {
			case err == nil:
				findings[i] = relation(ParseInfo(text), q)
			case isRefused(err):
				findings[i] = harmless
			case redisconn.TimedOut(err):
				findings[i] = noAnswer
			}
		})
	}
	all.Wait()
	return findings
}

func relation(server Info, q *Question) finding {
	master := &q.found
	if server.IsReplica {
		switch {
		case server.linkUp && server.ID == master.ID:
			return attached
		case server.lostLink, server.linkUp && master.follows(server.ID):
			return justLeft
		}
		return harmless
	}
	switch {
	case server.follows(master.ID):
		return tookOver
	case master.follows(server.ID):
		return harmless
	case server.ID == master.ID && master.ID != "":
		return attached
	case server.follows(q.last.ID) && !master.follows(q.last.ID): // the master has restarted since
		return tookOver
	}
	return unclear
}

func isRefused(err error) bool {
	const onWindows = syscall.Errno(10061)
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, onWindows)
}

// suspect returns the suspect at addr, if f makes it one. likely decides if f says nothing.
func (f finding) suspect(addr string, likely bool) (_ suspect, ok bool) {
	switch f {
	case tookOver:
		return suspect{addr, isMaster}, true
	case justLeft:
		return suspect{addr, detached}, true
	default:
		return suspect{addr, silent}, (f == unclear || f == noAnswer) && likely
	}
}
