package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// configPath lists the members of an ensemble. It is empty on a standalone server.
const configPath = "/zookeeper/config"

// probeSession calls use with a new session at e, and with the members of e's ensemble.
func (st *store) probeSession(ctx context.Context, e endpoint, use func(g sessionInfo, members string) error) error {
	p, err := st.newProbe(ctx, e)
	if err != nil {
		return err
	}
	defer p.close()
	g, err := p.handshake(sessionInfo{timeout: lock.DefaultTTL})
	if err != nil {
		return err
	}
	defer p.call(opClose, nil) //nolint:errcheck // otherwise it expires
	a, err := p.call(opGetData, packet{}.text(configPath).flag(false))
	if err != nil {
		return err
	}
	return use(g, a.text())
}

var errSeparate = errors.New("are not members of one ensemble")

// separateError returns the error with which Open refuses such servers.
func separateError(err error) error {
	return fmt.Errorf("%w: %w, so each would grant the same lock: list only the servers of one ensemble", lock.ErrUnsupported, err)
}

// checkSameEnsemble returns errSeparate if two servers keep separate locks, and another
// error if it cannot tell.
func (st *store) checkSameEnsemble(ctx context.Context, known, other endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, min(probeTimeout, st.maxTTL/2)) // the session must not expire meanwhile
	defer cancel()
	return st.probeSession(ctx, other, func(g sessionInfo, members string) error {
		p, err := st.newProbe(ctx, known)
		if err != nil {
			return err
		}
		defer p.close()
		resumed, err := p.handshake(g)
		if err != nil {
			return err
		}
		if resumed.id == g.id {
			_, err = p.call(opClose, nil)
			return err
		}
		// With localSessionsEnabled, members do not know each other's read-only sessions.
		return st.probeSession(ctx, known, func(_ sessionInfo, knownMembers string) error {
			if members != "" && members == knownMembers {
				return nil
			}
			return fmt.Errorf("%v and %v %w", known, other, errSeparate)
		})
	})
}

// checkEnsemble finds out which faults the servers survive, and refuses a standalone server
// beside other servers. It skips those that are unreachable.
func (st *store) checkEnsemble(ctx context.Context, s *session, surveyed []attempt) error {
	l, _ := s.currentConn()
	config, err := s.get(ctx, configPath)
	st.survives = driver.FaultRestart | driver.FaultClock
	if _, single := st.singlePointOfFailure(config.data); err == nil && !single {
		st.survives |= driver.FaultServer | driver.FaultPartition
	}
	if l == nil || err != nil || config.data != "" {
		return nil //nolint:nilerr // only proof refuses a URL
	}
	for _, e := range st.endpoints() {
		silent := slices.ContainsFunc(surveyed, func(a attempt) bool { return a.server == e && a.err != nil })
		if silent || e == l.server || e.isDualStackOf(l.server) {
			continue
		}
		if err := st.checkSameEnsemble(ctx, l.server, e); errors.Is(err, errSeparate) {
			return separateError(err)
		}
	}
	return nil
}

// singlePointOfFailure reports whether the loss of one server can end all locks. config is the
// data of configPath, with a line "server.1=host:2888:3888:participant;…" for each server.
func (st *store) singlePointOfFailure(config string) (checkup.Finding, bool) {
	const why = "while that server is down no lock can be acquired or renewed"
	switch voters, all := strings.Count(config, ":participant"), st.endpoints(); {
	case voters <= 1:
		return checkup.Finding{What: "there is only one server", Why: why, Mend: "run an ensemble of three servers"}, true
	case voters == 2:
		return checkup.Finding{What: "there are only two voting servers", Why: "while either is down no lock can be acquired or renewed", Mend: "add a third server"}, true
	case len(all) == 1 && (hasMemberAt(config, all[0].name) || hasMemberAt(config, all[0].addr)): // else it may be a load balancer
		return checkup.Finding{What: "only one server of the ensemble is listed", Why: why, Mend: "list all servers"}, true
	}
	return checkup.Finding{}, false
}

// hasMemberAt reports whether config has a server on the host of addr.
func hasMemberAt(config, addr string) bool {
	return strings.Contains(config, "="+addr[:strings.LastIndexByte(addr, ':')+1])
}
