package torture

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

// s makes a moment of seconds.
func s(seconds float64) moment { return moment(seconds * float64(time.Second)) }

// held is a hold that was released when its holder last trusted in it.
func held(client string, want, got, until float64) *hold {
	return &hold{client: client, name: "n", want: s(want), got: s(got), trust: s(until), over: s(until), how: "freed"}
}

// killed is one whose client died after it had trusted in it for the last time.
func killed(client string, want, got, trust, death float64) *hold {
	a := held(client, want, got, trust)
	a.over, a.how = s(death), ""
	return a
}

func waits(client string, want, gaveUp float64) *hold {
	return &hold{client: client, name: "n", want: s(want), over: s(gaveUp), how: "quit"}
}

func with(others int, token int64, a *hold) *hold {
	a.others, a.token = others, token
	return a
}

func numbered(slot int, a *hold) *hold {
	a.slot = slot
	return a
}

func added(client string, from, to float64, value int64) *addition {
	return &addition{client: client, name: "guarded n", from: s(from), to: s(to), value: value, token: 1}
}

func TestJudge(t *testing.T) {
	other := held("b", 1, 1.5, 3)
	other.name = "another"
	late := held("a", 1, 1, 2)
	late.how = "lost"
	// A fault of one second; entries of the dead run out 3 s after it.
	lasting := func(from float64) []fault { return []fault{{from: s(from), to: s(from + 1), what: "a fault"}} }
	for _, c := range []struct {
		what   string
		holds  []*hold
		faults []fault
		says   string // "" if nothing is wrong
	}{
		{"one after the other", []*hold{held("a", 1, 1, 2), held("b", 1, 2, 3)}, nil, ""},
		{"two at once", []*hold{held("a", 1, 1, 2), held("b", 1, 1.9, 3)}, nil, "had 2 holders at once, for at least 100ms"},
		{"two at once, of whom one came and went", []*hold{held("a", 1, 1, 3), held("b", 1, 1.5, 1.6)}, nil, "had 2 holders at once, for at least 100ms"},
		{"two at once, in a fault", []*hold{held("a", 1, 1, 2), held("b", 1, 1.9, 3)}, lasting(1), "had 2 holders"},
		{"a loss told late", []*hold{late, held("b", 1, 1.9, 3)}, nil, "a#0 (notified of the loss too late)"},
		{"two names", []*hold{held("a", 1, 1, 2), other}, nil, ""},
		{"a killed holder holds until its kill", []*hold{killed("a", 1, 1, 1.5, 1.5), held("b", 1, 1.51, 3)}, lasting(1.5), ""},
		{"a stopped holder that trusts no more when it goes on", []*hold{killed("a", 1, 1, 1.5, 9), held("b", 1, 4, 5)}, lasting(8), ""},
		{"a stopped holder that still does", []*hold{held("a", 1, 1, 9), held("b", 1, 4, 5)}, lasting(2), "had 2 holders at once, for at least 1s"},
		{"tokens that grow", []*hold{with(0, 5, held("a", 1, 1, 2)), with(0, 6, held("b", 1, 2, 3))}, nil, ""},
		{"a token that comes twice", []*hold{with(0, 5, held("a", 1, 1, 2)), with(0, 5, held("b", 1, 2, 3))}, nil, "token 5 was issued after 5"},
		{"a token that goes back", []*hold{with(0, 5, held("a", 1, 1, 2)), with(0, 4, held("b", 1, 2, 3))}, nil, "token 4 was issued after 5"},
		{"readers", []*hold{with(driver.Any, 0, held("a", 1, 1, 3)), with(driver.Any, 0, held("b", 1, 2, 3))}, nil, ""},
		{"a writer beside a reader", []*hold{with(driver.Any, 0, held("a", 1, 1, 3)), with(0, 7, held("b", 1, 2, 3))}, nil, "b#0 with token 7 overlaps a#0 as a reader"},
		{"two slots", []*hold{with(1, 0, held("a", 1, 1, 3)), numbered(1, with(1, 0, held("b", 1, 2, 3)))}, nil, ""},
		{"two slots of one number", []*hold{with(1, 0, held("a", 1, 1, 3)), with(1, 0, held("b", 1, 2, 3))}, nil, "b#0 as slot 0 of 2 overlaps a#0 as slot 0 of 2"},
		{"three holders of two slots", []*hold{with(1, 0, held("a", 1, 1, 3)), numbered(1, with(1, 0, held("b", 1, 2, 3))), numbered(2, with(1, 0, held("c", 1, 2.5, 3)))}, nil, "had 3 holders"},
		{"free for long, and nobody wants it", []*hold{held("a", 1, 1, 2), held("b", 9, 9, 10)}, nil, ""},
		{"free for long beside a waiter", []*hold{held("a", 1, 1, 2), held("b", 1, 5, 6)}, nil, "free for 3s while b#0"},
		{"free beside a waiter who gives up", []*hold{held("a", 1, 1, 2), waits("b", 1, 5), held("c", 7, 7, 8)}, nil, "free for 3s while b#0"},
		{"free beside waiters of whom none stays", []*hold{held("a", 1, 1, 2), waits("b", 1, 3), waits("c", 3, 4), held("d", 4.5, 5, 6)}, nil, ""},
		{"free until the end", []*hold{held("a", 1, 1, 2), waits("b", 1, 0)}, nil, "free for 8s while b#0"},
		{"held until the end", []*hold{held("a", 1, 1, 2), {client: "b", name: "n", want: s(1), got: s(2), trust: s(9.9)}, waits("c", 1, 0)}, nil, ""},
		{"a dead holder's entry runs out", []*hold{killed("a", 1, 1, 2, 2), held("b", 1, 5.9, 7)}, lasting(2), ""},
		{"a dead holder's entry does not", []*hold{killed("a", 1, 1, 2, 2), held("b", 1, 9, 10)}, lasting(2), "free for 3s while b#0"},
		{"faults all the time", []*hold{held("a", 1, 1, 2), held("b", 1, 9, 10)}, append(lasting(2), lasting(5)...), ""},
	} {
		h := history{holds: c.holds, faults: c.faults, until: s(10), recovery: s(3)}
		expectVerdict(t, c.what, h.judge(), c.says)
	}
}

func expectVerdict(t *testing.T, what string, r *Report, says string) {
	t.Helper()
	switch {
	case says == "" && len(r.Violations) > 0:
		t.Errorf("%s: %s", what, r.Violations[0].What)
	case says != "" && (len(r.Violations) != 1 || !strings.Contains(r.Violations[0].What, says)):
		t.Errorf("%s: %+v, want one that says %q", what, r.Violations, says)
	case says != "" && len(r.Violations[0].History) < 2:
		t.Errorf("%s: the history is %q", what, r.Violations[0].History)
	}
}

// Of additions some may be missing: whoever made them died before it knew.
func TestJudgeNumbers(t *testing.T) {
	for _, c := range []struct {
		what string
		all  []*addition
		says string
	}{
		{"one after the other", []*addition{added("a", 1, 2, 0), added("b", 2, 3, 1)}, ""},
		{"at once, in one of two orders", []*addition{added("a", 1, 3, 1), added("b", 1, 3, 0)}, ""},
		{"one is missing between them", []*addition{added("a", 1, 2, 0), added("b", 2, 3, 2)}, ""},
		{"both to the same", []*addition{added("a", 1, 3, 0), added("b", 1, 2, 0)}, "a wrote 0 + 1, overwriting the increment by b"},
		{"to what was there long ago", []*addition{added("a", 1, 2, 5), added("b", 3, 4, 2)}, "b wrote 2 + 1"},
	} {
		h := history{additions: c.all, until: s(10), recovery: s(3)}
		expectVerdict(t, c.what, h.judge(), c.says)
	}
}

// A client may have more and less, but not more and more.
func TestJudgeGrowth(t *testing.T) {
	for _, c := range []struct {
		what string
		at   func(second int) size
		says string
	}{
		{"more and less", func(n int) size { return size{goroutines: 30 + 50*(n%2), bytes: 2e6 + 5e6*(n%3)} }, ""},
		{"a goroutine for each second", func(n int) size { return size{goroutines: 30 + n, bytes: 2e6} }, "from 30 goroutines and 2.0 MB to 70 and 2.0 MB"},
		{"memory", func(n int) size { return size{goroutines: 30, bytes: 2e6 + 1e5*n} }, "from 30 goroutines and 2.0 MB to 30 and 6.0 MB"},
		{"without a connection at first", func(n int) size { return size{goroutines: 14 + 32*min(n, 1), bytes: 2e6 + 3e6*min(n, 1)} }, ""},
	} {
		h := history{until: s(60)}
		for n := range 60 {
			grown := c.at(n)
			grown.at = s(float64(n))
			h.sizes = append(h.sizes, grown)
		}
		found := h.judge().Violations
		if says := fmt.Sprint(found); (len(found) > 0) != (c.says != "") || !strings.Contains(says, c.says) {
			t.Errorf("%s: %s, want %q", c.what, says, c.says)
		}
	}
}

// A history that is longer than porcupine gets at a time is judged in pieces, and
// what is wrong across the border of two is found.
func TestJudgeInPieces(t *testing.T) {
	var h history
	for n := range 3 * enough {
		at := float64(n) + 1
		h.holds = append(h.holds, with(0, int64(n)+1, held("a", at, at, at+0.5)))
	}
	h.until = s(3 * enough)
	if all := pieces(deedsOf(h.holds)); len(all) < 3 {
		t.Errorf("%d pieces, want 3 at least", len(all))
	}
	expectVerdict(t, "a long history", h.judge(), "")
	h.holds[enough].token = 7
	if r := h.judge(); len(r.Violations) != 1 || !strings.Contains(r.Violations[0].What, "token 7 was issued after") || len(r.Violations[0].holds) != 2 {
		t.Errorf("%+v, want one violation by two holds", r.Violations)
	}
}

func deedsOf(holds []*hold) (all []deed) {
	for _, a := range holds {
		all = append(all, a)
	}
	return all
}
