package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

const (
	// tokenMargin is how far the advised base is above the old store's tokens: three years, if they
	// count microseconds. It also covers names whose tokens are ahead of the probe's.
	tokenMargin = 100_000_000_000_000
	// minTokenLead is how much of that margin must be left: more than three months.
	minTokenLead = tokenMargin / 10

	probeName    = "interlock-doctor"
	probeTimeout = 10 * time.Second
)

// tokenSample is a store's current token, which includes the base of its URL.
type tokenSample struct{ token, base int64 }

func checkTokens(ctx context.Context, first, second *examined) []moveFinding {
	both := [...]*examined{first, second}
	for _, e := range both {
		if e.traits.Fencing == lock.FencingNone {
			return []moveFinding{moveNote("no token base to choose: "+e.label()+" issues no fencing tokens", "")}
		}
	}
	var samples [2]tokenSample
	for i, e := range both {
		var err error
		if samples[i], err = e.sampleToken(ctx); err != nil {
			return []moveFinding{{Finding: checkup.Unchecked("the token base", e.label()+" gave no token: "+format.OneLine(err.Error()),
				"repeat doctor when the store grants locks, with a login that may take them")}}
		}
	}
	seen := fmt.Sprintf("tokens are at %d on %s, and at %d on %s", samples[0].token, first.label(), samples[1].token, second.label())
	return []moveFinding{moveNote(seen, ""), judgeTokens(samples[0], samples[1])}
}

// sampleToken takes a lock and releases it, since no store shows its next token.
func (e *examined) sampleToken(ctx context.Context) (tokenSample, error) {
	s := tokenSample{base: e.parsed().Int64("token_base", 0, 0, math.MaxInt64)}
	if e.traits.Backend == "file" { // a lock would create counters that the application's user may not write
		now := time.Now().UnixMicro()
		s.token = now + min(s.base, math.MaxInt64-now)
		return s, nil
	}
	token, err := probe(ctx, stores{url: e.url}, lock.WithToken())
	s.token = int64(token)
	return s, err
}

// probe takes doctor's own lock, releases it, and returns its token.
func probe(ctx context.Context, s stores, opts ...lock.Option) (lock.Token, error) {
	s, err := s.without("min_hold", "max_hold")
	if err != nil {
		return 0, err
	}
	l, err := s.connect(ctx, noWarnings)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	defer report.Text().Await(probeName, report.SlowStore)()
	h, err := l.Acquire(ctx, probeName, append(opts, lock.MaxWait(probeTimeout))...)
	if errors.Is(err, lock.ErrHeld) { // doctor has no exit code for that
		err = fmt.Errorf("%w: %v", lock.ErrUnavailable, err)
	}
	if err != nil {
		return 0, err
	}
	token, _ := h.Token()
	return token, release(h)
}

// judgeTokens says whether tokens keep growing when the URLs are exchanged, or did when they were.
func judgeTokens(first, second tokenSample) moveFinding {
	const stale = "after the exchange, a storage that checks tokens may refuse every write"
	if max(first.token, second.token) > math.MaxInt64-4*tokenMargin {
		return moveProblem("tokens are close to their maximum, 2^63-1", "no lock with a token is granted beyond it", "check token_base in both URLs")
	}
	lead := second.token - first.token
	ifFirstIsNew := fmt.Sprintf("if the first URL is the new store, set token_base=%d in it now", baseAbove(second.token))
	if lead >= minTokenLead {
		what := "if the second URL is the new store, its token_base suffices"
		if second.base == 0 {
			what = "if the second URL is the new store, it needs no token_base"
		}
		return moveNote(what, ifFirstIsNew)
	}
	base := baseAbove(first.token)
	ifSecondIsNew := fmt.Sprintf("if the second URL is the new store, set token_base=%d in it before you exchange the URLs", base)
	const firstSuffices = "if the first URL is the new store, its tokens are high enough: change nothing"
	f := moveNote(ifSecondIsNew, firstSuffices)
	switch {
	case lead > -minTokenLead:
		f = moveProblem("neither store's tokens are safely above the other's", stale, ifSecondIsNew+"; "+ifFirstIsNew)
	case second.base > 0 && first.base == 0: // only the second looks prepared for a move
		f = moveProblem("token_base in the second URL is too small", stale, ifSecondIsNew+"; "+firstSuffices)
	}
	f.TokenBase = base
	return f
}

// baseAbove returns a round base, so that everybody who asks gets the same. It does not count on the
// new store's own tokens, which may differ by name, or start again if the store is still being set up.
func baseAbove(token int64) int64 { return (token/tokenMargin + 2) * tokenMargin }
