package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
)

// joinEnsemble pins the ensemble that the addresses lead to, creates the prefix there unless the store
// is read-only, and returns a session with the longest timeout.
func (st *store) joinEnsemble(ctx context.Context) (*session, error) {
	const tries = 3 // members also differ if another client creates the prefix between their answers
	for try := 1; ; try++ {
		s, err := st.connect(ctx, maxTTL, probeTimeout)
		if err != nil {
			return nil, st.diagnose(ctx, err)
		}
		st.maxTTL = s.ttl
		answers, err := st.survey(ctx, s)
		if err == nil {
			err = st.checkEnsemble(ctx, s, answers)
		}
		if id := st.ensemble.pin.ID(); err == nil && !st.readOnly && (id == noPrefix || id == hiddenPrefix) {
			err = s.makePrefix(ctx)
			if err == nil { // ensembles without the prefix look alike
				answers, err = st.survey(ctx, s)
			}
		}
		if err == nil {
			st.ensemble.setMembers(answers)
			return s, nil
		}
		if !errors.Is(err, clusterpin.ErrMixed) {
			st.end(s)
			return nil, err
		}
		st.endAndWait(ctx, s)
		s.finish(errClosed)
		ids := st.identities(answers)
		chosen, _, _ := clusterpin.Choose(ids)
		if try == tries {
			if chosen == "" && !slices.Contains(ids, "") {
				err = separateError(fmt.Errorf("%v %w", st.endpoints(), errSeparate))
			}
			return nil, err
		}
		st.ensemble.pin.Set(chosen)
		st.ensemble.setMembers(answers)
	}
}

// survey asks the other servers for their identity until a majority agrees. It returns
// [clusterpin.ErrMixed] unless the answers choose the ensemble of s.
func (st *store) survey(ctx context.Context, s *session) ([]attempt, error) {
	own := attempt{server: s.creator, origin: origin{identity: st.ensemble.pin.ID(), process: processOf(s.id)}}
	others := slices.DeleteFunc(st.endpoints(), func(e endpoint) bool { return e == own.server })
	results := make(chan attempt, len(others))
	for _, e := range others {
		st.bg.Go(func() { // it outlives the survey, to close its session
			o, err := st.identify(st.life, e, probeTimeout+3*st.rtt.Peak()+st.tlsRTT.Peak())
			results <- attempt{server: e, origin: o, err: err}
		})
	}
	for answers := []attempt{own}; ; {
		chosen, majority, _ := clusterpin.Choose(st.identities(answers))
		switch {
		case !majority && len(answers) <= len(others):
		case chosen != own.identity:
			return answers, clusterpin.ErrMixed
		case chosen == hiddenPrefix && !majority:
			return nil, fmt.Errorf("%w: %v denies access to %s, and the other servers do not answer", lock.ErrUnavailable, own.server, st.o.Prefix)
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
