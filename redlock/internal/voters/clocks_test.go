package voters

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Who sees a clock jump, or one that may have, takes no vote of its server's for as
// long as a lock may live. Our own clock has no say: it stands still with a paused
// machine.
func TestClocksThatMayHaveJumpedHaveNoVote(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	type look struct {
		after  time.Duration   // by our clock
		ahead  []time.Duration // what each server's clock shows more than ours; none: no answer
		voters []int
	}
	const none = 1 << 50
	for what, looks := range map[string][]look{
		"nothing happens":          {{0, []time.Duration{0, 3 * ms, 0}, []int{0, 1, 2}}, {10 * s, []time.Duration{0, 9 * ms, 0}, []int{0, 1, 2}}},
		"one jumps forward":        {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {60 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {62 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}},
		"one is set right":         {{0, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {70 * s, []time.Duration{0, 0, 0}, []int{1, 2}}, {131 * s, []time.Duration{0, 0, 0}, []int{0, 1, 2}}},
		"one jumps a little":       {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{200 * ms, 0, 0}, []int{1, 2}}, {62 * s, []time.Duration{200 * ms, 0, 0}, []int{0, 1, 2}}},
		"its vote stays suspended": {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{200 * ms, 0, 0}, []int{1, 2}}, {60 * s, []time.Duration{200 * ms, 0, 0}, []int{1, 2}}},
		"one jumps and back":       {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{0, -31 * s, 0}, []int{0, 2}}, {2 * s, []time.Duration{0, 0, 0}, []int{0, 2}}},
		"it is not set right":      {{0, []time.Duration{700 * ms, 0, 0}, []int{1, 2}}, {61 * s, []time.Duration{700 * ms, 0, 0}, []int{1, 2}}},
		"it had jumped before":     {{0, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {59 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {61 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}},
		"one jumps, one is away":   {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{31 * s, 0, none}, nil}, {2 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}, {62 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}},
		"nor who had jumped":       {{0, []time.Duration{31 * s, 0, none}, nil}, {2 * s, []time.Duration{31 * s, 0, 0}, nil}, {63 * s, []time.Duration{31 * s, 0, 0}, []int{1, 2}}},
		"two jump alike":           {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{31 * s, 31 * s, 0}, nil}, {62 * s, []time.Duration{31 * s, 31 * s, 0}, []int{0, 1}}},
		"we stood still":           {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{50 * ms, 50 * ms, 50 * ms}, []int{0, 1, 2}}, {2 * s, []time.Duration{9 * s, 9 * s, 9 * s}, []int{0, 1, 2}}},
		"we stood, one is away":    {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{9 * s, none, 9 * s}, []int{0, 2}}, {2 * s, []time.Duration{9 * s, 9 * s, 9 * s}, []int{0, 1, 2}}},
		"we stood, and one jumps":  {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {s, []time.Duration{9 * s, 40 * s, 9 * s}, []int{0, 2}}},
		"all drift":                {{0, []time.Duration{0, 0, 0}, []int{0, 1, 2}}, {600 * s, []time.Duration{-90 * ms, 90 * ms, 0}, []int{0, 1, 2}}, {1200 * s, []time.Duration{-180 * ms, 180 * ms, 0}, []int{0, 1, 2}}},
		"nobody sets their clocks": {{0, []time.Duration{0, 5 * s, 50 * s}, nil}, {61 * s, []time.Duration{0, 5 * s, 50 * s}, []int{0, 1, 2}}},
	} {
		c := newClocks(3, time.Minute)
		for k, l := range looks {
			samples := make([]Sample, len(l.ahead))
			now := c.base.Add(l.after)
			for i, ahead := range l.ahead {
				if ahead != none {
					samples[i] = Sample{Sent: now, Got: now.Add(ms), Clock: 1000*time.Hour + l.after + ahead}
				}
			}
			j := c.Compare(now, samples)
			c.Settle(&j)
			var voters []int
			for i := range samples {
				if c.Steady(&j, i) {
					voters = append(voters, i)
				}
			}
			if len(voters) < c.quorum {
				voters = nil // it comes to the same
			}
			slices.Sort(voters)
			if !slices.Equal(voters, l.voters) {
				t.Errorf("%s, look %d: %v vote, want %v", what, k, voters, l.voters)
			}
		}
	}
}

// However long a Locker has been in use, it notices a jump that could end a lock early.
func TestSmallJumpIsSeenAfterManyLooks(t *testing.T) {
	const rtt = 400 * time.Microsecond
	c := newClocks(3, time.Minute)
	look := func(after, jump time.Duration) *Comparison {
		now, samples := c.base.Add(after), make([]Sample, 3)
		for i := range samples {
			samples[i] = Sample{Sent: now, Got: now.Add(rtt), Clock: 1000*time.Hour + after + time.Duration(i)*30*time.Millisecond}
		}
		samples[1].Clock += jump
		j := c.Compare(now, samples)
		c.Settle(&j)
		return &j
	}
	after := time.Duration(0)
	for range 10_000 {
		after += 300 * time.Millisecond
		if j := look(after, 0); !c.Steady(j, 1) {
			t.Fatalf("after %v a clock that is well has no vote", after)
		}
	}
	if j := look(after+time.Second, 50*time.Millisecond); c.Steady(j, 1) || !c.Steady(j, 0) || !c.Steady(j, 2) {
		t.Errorf("a jump of 50 ms was not noticed, or in the wrong server: %+v", j.servers)
	}
}

// On a busy machine some requests and replies are late, and some servers miss a comparison.
// The error bounds do not add up over several comparisons, so a few of such runs are misjudged.
func TestCompare_DelaysAreNoJump(t *testing.T) {
	wrong := 0
	for seed := range uint64(3000) {
		random, c := rand.New(rand.NewPCG(seed, 0)), newClocks(3, time.Minute)
		delay := func() time.Duration {
			return time.Duration(random.Int64N(int64([]time.Duration{time.Millisecond, time.Millisecond, 40 * time.Millisecond, 400 * time.Millisecond}[random.IntN(4)])))
		}
		for look := range 100 {
			after := time.Duration(look) * time.Second
			sent, samples, absent := c.base.Add(after), make([]Sample, 3), random.IntN(5)
			for i := range samples {
				if there := delay(); i != absent {
					samples[i] = Sample{Sent: sent, Got: sent.Add(there + delay()), Clock: 1000*time.Hour + after + there + time.Duration(i)*30*time.Millisecond}
				}
			}
			j := c.Compare(sent.Add(800*time.Millisecond), samples)
			c.Settle(&j)
			if slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return i != absent && !c.Steady(&j, i) }) {
				wrong++
				break
			}
		}
	}
	if wrong > 30 {
		t.Errorf("in %d of 3000 runs a server lost its vote, and no clock jumped; want at most 1 %%", wrong)
	}
}

// Between close looks, a clock that stands still moves too little to have jumped.
func TestCompare_OneClockStandsStill_OthersKeepTheirVotes(t *testing.T) {
	wrong := 0
	for seed := range uint64(300) {
		random, c := rand.New(rand.NewPCG(seed, 0)), newClocks(3, time.Minute)
		upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
		stopped, stopsAt, pause := random.IntN(3), upTo(time.Second), time.Millisecond<<random.IntN(7)
		var j Comparison
		for after := time.Duration(0); after < 3*time.Second; after += time.Millisecond + upTo(pause) {
			sent, samples, absent := c.base.Add(after), make([]Sample, 3), random.IntN(4)
			for i := range samples {
				there := upTo(500 * time.Microsecond)
				shown := after + there
				if i == stopped {
					shown = min(shown, stopsAt)
				}
				if i != absent || after == 0 {
					samples[i] = Sample{Sent: sent, Got: sent.Add(there + upTo(500*time.Microsecond)), Clock: 1000*time.Hour + shown}
				}
			}
			j = c.Compare(sent.Add(time.Millisecond), samples)
			c.Settle(&j)
		}
		for i, s := range c.servers {
			if votes := !s.skewed && s.until.Reached(j.now); votes == (i == stopped) {
				wrong++
				break
			}
		}
	}
	if wrong > 0 {
		t.Errorf("in %d of 300 runs the wrong servers have a vote", wrong)
	}
}
