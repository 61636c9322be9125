package replicas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// A step is one attempt at a master.
type step struct {
	after     time.Duration // since the last step
	id        string        // of the master; "b" has replaced "a"
	attached  string        // a letter for each replica: a capital if it is silent, a digit if it copies the data
	answer    *Answer       // if the store asks; nil for Guess
	confirmed int           // at most
	took      time.Duration // of the round trip
	timedOut  bool

	waitFor int // wanted
	counts  bool
}

func (s step) info() Info {
	var text strings.Builder
	text.WriteString("role:master\r\nconnected_slaves:0\r\nmaster_replid:" + s.id + "\r\n")
	if s.id == "b" {
		text.WriteString("master_replid2:a\r\n")
	}
	for i, r := range s.attached {
		state, lag := "online", 1
		if r <= '9' {
			state = "wait_bgsave"
		} else if r <= 'Z' {
			lag = 5
		}
		fmt.Fprintf(&text, "slave%d:ip=%s,port=1,state=%s,offset=42,lag=%d\r\n", i, strings.ToLower(string(r)), state, lag)
	}
	return ParseInfo(text.String())
}

func (s step) play(m *Master) (Plan, error) {
	time.Sleep(s.after)
	p := m.Plan()
	time.Sleep(s.took)
	if s.timedOut {
		m.Failed(&p, true)
		return p, context.DeadlineExceeded
	}
	return p, m.Judge(context.Background(), &p, min(s.confirmed, len(s.attached)), s.info(), func(ctx context.Context, q Question) Answer {
		if s.answer == nil {
			return Guess(ctx, q)
		}
		return *s.answer
	})
}

const ms, all = time.Millisecond, 9

var (
	healthy = step{id: "a", attached: "xy", confirmed: all, waitFor: 2, counts: true}
	left    = step{id: "a", attached: "x", confirmed: 1, waitFor: 2}
	paused  = step{id: "a", attached: "x", confirmed: 1, waitFor: 1}
	gone    = step{id: "a", attached: "x", confirmed: 1, waitFor: 1, counts: true}
)

func after(d time.Duration, s step) step { s.after = d; return s }

// told makes y a suspect if the store asks.
func told(e evidence, s step) step {
	s.answer = &Answer{suspects: []suspect{{"y:1", e}}, absent: true}
	return s
}

// down says that y is down if the store asks.
func down(s step) step { s.answer = &Answer{absent: true}; return s }

func newMaster(log slog.Handler) *Master {
	m := NewMaster(slog.New(log))
	m.Remember(healthy.info(), 0)
	return m
}

func TestJudge(t *testing.T) {
	stalled := step{id: "a", attached: "xy", confirmed: 1, took: 200 * ms, waitFor: 2}
	leftOut := step{id: "a", attached: "xy", confirmed: 1, took: 200 * ms, waitFor: 2, counts: true}
	far := step{id: "a", attached: "xy", confirmed: all, took: 200 * ms, waitFor: 2, counts: true}
	oneOfTwo := step{id: "a", attached: "xy", confirmed: 1, waitFor: 1, counts: true}
	back := step{id: "a", attached: "xy", confirmed: all, waitFor: 1}
	for name, steps := range map[string][]step{
		"a short stall is outlasted": {stalled, stalled, healthy, stalled, stalled, healthy},
		"a slow replica is left out for ever longer": {
			stalled, stalled, leftOut, after(900*ms, oneOfTwo), after(200*ms, leftOut), after(1900*ms, oneOfTwo),
			after(200*ms, healthy), stalled,
		},
		"a far replica is left out":  {far, far, far, oneOfTwo},
		"a replica is gone for good": {left, after(2900*ms, paused), after(200*ms, gone), after(5*time.Second, told(silent, gone))},
		"a replica comes back":       {left, back, healthy},
		"a replica leaves again":     {left, after(4*time.Second, gone), back, healthy, left, paused},
		"a second replica leaves":    {left, after(2*time.Second, step{id: "a", waitFor: 1}), after(2*time.Second, step{id: "a"})},
		"a new replica does not stand in": {
			{id: "a", attached: "xz", confirmed: all, waitFor: 2}, {id: "a", attached: "xz", confirmed: all, waitFor: 2},
		},
		"a syncing replica does not stand in": {{id: "a", attached: "x1", confirmed: 1, waitFor: 2}, {id: "a", attached: "x1", confirmed: 1, waitFor: 1}},
		"a syncing replica gives up":          {{id: "a", attached: "xy1", confirmed: 2, waitFor: 2, counts: true}, healthy},
		"a replica is down":                   {down(left), gone, after(5*time.Second, down(gone))},
		"a replica returns and is promoted between two locks": {
			down(left), after(90*ms, told(promoted, gone)), after(110*ms, told(promoted, paused)),
		},
		"a promotion outlasts any pause": {told(promoted, left), after(20*time.Second, told(promoted, paused)), after(20*time.Second, told(promoted, paused)), down(gone)},
		"the promoting Sentinel is silent": {
			told(silent, left), after(time.Second, told(promoted, paused)), after(5*time.Second, told(silent, paused)),
			after(24*time.Second, told(silent, paused)), after(time.Second, told(silent, gone)),
		},
		"nobody answers":           {told(allSilent, left), after(29*time.Second, told(allSilent, paused)), after(time.Second, told(allSilent, gone))},
		"a Sentinel answers again": {told(allSilent, left), told(silent, paused), after(3*time.Second, told(silent, gone))},
		"a promotion is given up":  {told(promoted, left), told(detached, paused), after(3*time.Second, told(detached, gone))},
		"a replica stays a master": {told(isMaster, left), after(29*time.Second, told(isMaster, paused)), after(time.Second, told(isMaster, gone))},
		"a new master ends the pause": {
			left, {id: "b", attached: "x", confirmed: 1, waitFor: 1, counts: true},
			paused, // the client is back at the old one
		},
		"a master resumes": {after(5*time.Second, step{id: "a", attached: "XY", waitFor: 2}), {id: "a"}},
		"a master resumes after a timeout": {
			{took: 50 * ms, timedOut: true, waitFor: 2}, after(5*time.Second, step{id: "a", attached: "XY", waitFor: unknown}),
		},
		"an idle store has missed a replica's return": {left, after(4*time.Second, gone), after(time.Hour, told(silent, paused))},
		"an idle store has missed a failover":         {after(time.Hour, step{id: "b", attached: "x", confirmed: 1, waitFor: 2}), {id: "b", attached: "x", confirmed: 1, waitFor: 1}},
		"a master restarts while it is replaced":      {{id: "c", waitFor: 2}, {id: "c"}},
		"its first replica gives it yet another ID":   {{id: "c", waitFor: 2}, {id: "d", attached: "x", confirmed: 1}, {id: "d", attached: "x", confirmed: 1, waitFor: 1}},
		"the Sentinels know better": {
			after(time.Hour, down(step{id: "b", attached: "x", confirmed: 1, waitFor: 2})), {id: "b", attached: "x", confirmed: 1, waitFor: 1, counts: true},
		},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			m := newMaster(slog.DiscardHandler)
			for i, s := range append([]step{healthy}, steps...) {
				if p, err := s.play(m); p.WaitFor != s.waitFor || (err == nil) != s.counts {
					t.Errorf("%s, step %d: WAIT %d and %v, want WAIT %d, and that it counts: %t", name, i, p.WaitFor, err, s.waitFor, s.counts)
				}
			}
		})
	}
}

func TestJudge_LateAnswerStillShowsTheReplica_PauseGoesOn(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m := newMaster(slog.DiscardHandler)
		early := m.Plan()
		_, _ = after(ms, left).play(m)
		_ = m.Judge(t.Context(), &early, 2, healthy.info(), Guess)
		if _, err := paused.play(m); !errors.Is(err, ErrPaused) {
			t.Errorf("got %v, want a pause", err)
		}
	})
}

func TestJudge_Pause_IsLoggedOnceWithItsCause(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := newMaster(slog.NewTextHandler(&log, nil))
		for _, s := range []step{healthy, told(promoted, left), told(promoted, paused), told(promoted, paused)} {
			_, _ = s.play(m)
		}
		const cause = "the Sentinels are making replica y:1 the master"
		if strings.Count(log.String(), cause) != 1 || !strings.Contains(fmt.Sprint(m.Cause()), cause) {
			t.Errorf("the cause is %v, and the log has:\n%s", m.Cause(), &log)
		}
		if _, _ = down(gone).play(m); m.Cause() != nil {
			t.Errorf("after the pause the cause is %v", m.Cause())
		}
	})
}

func TestConfirms(t *testing.T) {
	for name, c := range map[string]struct {
		later []step
		want  bool
	}{
		"no later write":             {nil, false},
		"a write counts":             {[]step{healthy}, true},
		"a replica stalls":           {[]step{{id: "a", attached: "xy", confirmed: 1}}, false},
		"a replica has left":         {[]step{down(left), gone}, false},
		"a new master":               {[]step{{id: "b", attached: "xy", confirmed: 2}}, false},
		"a new master without an ID": {[]step{down(step{id: "a", attached: "xz", confirmed: 2})}, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			m := newMaster(slog.DiscardHandler)
			_, _ = healthy.play(m)
			time.Sleep(ms)
			released := clock.Mono()
			for _, s := range c.later {
				_, _ = after(ms, s).play(m)
			}
			if got := m.Confirms(released, released); got != c.want {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}
