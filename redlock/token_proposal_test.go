package redlock

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// askAll is step 1 with the answers of all servers.
func askAll(t *testing.T, r *round) {
	for i := range r.st.nodes {
		askOne(t.Context(), r, i)
	}
}

func newTakes(s *store, n int) (claims []*driver.Claim) {
	for range n {
		c := expect.NewClaim(s, rand.Text())
		c.Op = driver.Take
		claims = append(claims, &c.Claim)
	}
	return claims
}

func TestProposal_ServerAcceptsOrRefuses(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s, server := openStore(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter")).(*store), admin(t, ss[0].Addr())
	// accepts proposes the time plus offset, while the counter is the proposal plus lead.
	accepts := func(offset time.Duration, lead int64, held bool) bool {
		r := s.newRound(newTakes(s, 1))
		r.proposal += offset.Microseconds()
		want := r.proposal + lead
		must(t, server.Set(t.Context(), "interlock:token", want, 0).Err())
		if held {
			must(t, server.Set(t.Context(), r.votes[0].cs.keys.lock, "OTHER 1-1 other", time.Minute).Err())
		}
		askAll(t, r)
		if r.accepted != 0 {
			want = r.proposal
		}
		if got, err := server.Get(t.Context(), "interlock:token").Int64(); got != want {
			t.Errorf("the counter is %d, %v; want %d", got, err, want)
		}
		return r.accepted != 0
	}
	// A busy machine can make a proposal late.
	expect.Within(t, 20*time.Second, "an accepted proposal", func() bool { return accepts(0, -1, false) })
	for reason, accepted := range map[string]bool{
		"equal to the counter": accepts(0, 0, false),
		"below the counter":    accepts(0, 1, false),
		"ahead of the time":    accepts(time.Minute, -1, false),
		"behind the time":      accepts(-200*time.Millisecond, -1, false),
		"without the lock":     accepts(0, -1, true),
	} {
		if accepted {
			t.Errorf("the server accepted a proposal %s", reason)
		}
	}
}

func TestProposal_IsTheTokenOnlyIfConfirmed(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter&node_timeout=2s")).(*store)
	const (
		proposal int64 = 1000 // so old that the real servers refuse it
		lower          = proposal - 1
	)
	for name, c := range map[string]struct {
		replies [3]int64 // to opPropose
		yes     uint64   // the servers that grant the second lock of the batch
		want    bool
	}{
		"a majority accepts":       {[3]int64{replyAccepted, replyAccepted, lower}, 0b111, true},
		"a minority accepts":       {[3]int64{replyAccepted, lower, lower}, 0b111, false},
		"one counter is as great":  {[3]int64{replyAccepted, replyAccepted, proposal}, 0b111, false},
		"another majority accepts": {[3]int64{replyAccepted, replyAccepted, lower}, 0b110, false},
	} {
		claims := newTakes(s, 2)
		r := s.newRound(claims)
		r.proposal = proposal
		askAll(t, r)
		r.votes[1].yes &= c.yes
		for i, reply := range c.replies {
			must(t, r.recordCounter(i, reply))
		}
		r.close(t.Context(), claims, false)
		if got := claims[1].Answer; got.State != driver.Granted || (got.Token == proposal) != c.want {
			t.Errorf("%s: got %+v; want a grant, with the proposal as its token: %t", name, got, c.want)
		}
	}
}

func TestProposal_OwnClockIsAhead_IsNotMade(t *testing.T) {
	t.Parallel()
	ss := start(t, 3, testserver.RedisOptions{FakeClock: true})
	must(t, ss[1].Jump(-time.Hour))
	must(t, ss[2].Jump(-time.Hour))
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off&fencing=counter")).(*store)
	expect.Free(t, expect.Take(t, s, "n"))
	r := s.newRound(newTakes(s, 1))
	askAll(t, r)
	if r.accepted != 0 {
		t.Errorf("the servers %03b accepted a time that is an hour ahead of the majority's", r.accepted)
	}
}
