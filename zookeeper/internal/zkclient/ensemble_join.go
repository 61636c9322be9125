package zkclient

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// longestTimeout is more than any server grants to a session.
const longestTimeout = math.MaxInt32 * time.Millisecond / 2

// Join pins the ensemble that the addresses lead to. It returns a session with the longest timeout
// that the servers allow, and the data of [ConfigPath] if they can be read. If the servers do not show
// the prefix, it calls makePrefix to create and pin it, unless that is nil.
func (c *Client) Join(ctx context.Context, makePrefix func(*Session) error) (_ *Session, members string, _ error) {
	if err := c.dialer.Await(ctx, c.servers, time.Second); err != nil {
		return nil, "", Classify(err, "")
	}
	const tries = 3 // members also differ if another client creates the prefix between their answers
	for try := 1; ; try++ {
		s, err := c.Connect(ctx, longestTimeout, ProbeTimeout)
		if err != nil {
			return nil, "", c.diagnose(ctx, err)
		}
		c.maxSessionTimeout = s.timeout
		answers, err := c.survey(ctx, s)
		if err == nil {
			members, err = c.readMembers(ctx, s, answers)
		}
		pinned := c.ensemble.pin.ID()
		mayLackPrefix := pinned == noPrefix || pinned == hiddenPrefix
		if err == nil && makePrefix != nil && mayLackPrefix {
			err = makePrefix(s)
			if err == nil { // ensembles without the prefix look alike
				answers, err = c.survey(ctx, s)
			}
		}
		if err == nil {
			c.ensemble.setMembers(answers)
			return s, members, nil
		}
		if !errors.Is(err, clusterpin.ErrMixed) {
			s.End()
			return nil, "", err
		}
		s.EndAndWait(ctx)
		s.finish(errClosed)
		ids := c.identities(answers)
		chosen, _, _ := clusterpin.Choose(ids)
		if try == tries {
			if chosen == "" && !slices.Contains(ids, "") {
				err = separateError(fmt.Errorf("%v %w", c.Endpoints(), ErrSeparate))
			}
			return nil, "", err
		}
		c.ensemble.pin.Set(chosen)
		c.ensemble.setMembers(answers)
	}
}

// survey asks the other servers for their identity until a majority agrees. It returns
// [clusterpin.ErrMixed] unless the answers choose the ensemble of s.
func (c *Client) survey(ctx context.Context, s *Session) ([]attempt, error) {
	own := attempt{server: s.creator, origin: origin{identity: c.ensemble.pin.ID(), process: processOf(s.id)}}
	others := slices.DeleteFunc(c.Endpoints(), func(e Endpoint) bool { return e == own.server })
	results := make(chan attempt, len(others))
	for _, e := range others {
		c.tasks.Go(func() { // it outlives the survey, to close its session
			o, err := c.identify(c.ctx, e, ProbeTimeout+3*c.rtt.Peak()+c.tlsRTT.Peak())
			results <- attempt{server: e, origin: o, err: err}
		})
	}
	for answers := []attempt{own}; ; {
		chosen, majority, _ := clusterpin.Choose(c.identities(answers))
		switch {
		case !majority && len(answers) <= len(others):
		case chosen != own.identity:
			return answers, clusterpin.ErrMixed
		case chosen == hiddenPrefix && !majority:
			return nil, fmt.Errorf("%w: %v denies access to %s, and the other servers do not answer", lock.ErrUnavailable, own.server, c.config.Prefix)
		default:
			return answers, nil
		}
		select {
		case a := <-results:
			answers = append(answers, a)
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: compare the servers: %w", lock.ErrUnavailable, ctx.Err())
		}
	}
}
