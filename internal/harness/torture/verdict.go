package torture

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Violation is a promise that was broken.
type Violation struct {
	What    string   `json:"what"`
	History []string `json:"history"` // a short piece of the history that shows it

	at        moment
	holds     []*hold
	additions []*addition
}

// mostShown is the greatest number of violations to find in one piece of a lock's history.
const mostShown = 3

// judge returns the report on the history.
func (h *history) judge() *Report {
	r := h.count()
	var found []Violation
	found, r.LongestFree, r.Calm = h.unused()
	found = append(found, h.broken...)
	growth, grew := h.growth()
	r.Growth, found = growth, append(found, grew...)
	if h.deaths {
		late, longest := h.successors()
		found, r.Successor = append(found, late...), &longest
	}
	found = append(found, h.impossible()...)
	slices.SortFunc(found, func(a, b Violation) int { return cmp.Compare(a.at, b.at) })
	for i := range found {
		found[i].History = h.lines(found[i])
	}
	r.Violations = found
	r.history = h
	return r
}

// impossible finds what no perfect lock and no perfect number could have done.
func (h *history) impossible() (found []Violation) {
	byName := map[string][]deed{}
	for _, a := range h.holds {
		if a.got != 0 {
			byName[a.name] = append(byName[a.name], a)
		}
	}
	for _, a := range h.additions {
		byName[a.name] = append(byName[a.name], a)
	}
	for _, deeds := range byName {
		for _, piece := range pieces(deeds) {
			for n := 0; n < mostShown && !possible(piece); n++ {
				short := shortest(piece)
				found = append(found, explain(short))
				piece = slices.DeleteFunc(piece, func(d deed) bool { return slices.Contains(short, d) })
			}
		}
	}
	return found
}

// explain says in words why a few deeds are impossible. The last deed is the one that
// should not have happened.
func explain(short []deed) Violation {
	last, ok := short[len(short)-1].(*hold)
	if !ok {
		return explainLoss(short)
	}
	v := Violation{at: last.got}
	var beside []*hold // holders that still trusted the lock
	for _, d := range short {
		a := d.(*hold)
		v.holds = append(v.holds, a)
		if a != last && a.trust > last.got {
			beside = append(beside, a)
		}
	}
	if len(beside) == 0 {
		v.What = fmt.Sprintf("lock %s: token %d was issued after %d", last.name, last.token, short[0].rank())
		return v
	}
	until := max(last.trust, last.got)
	var who []string
	for _, a := range beside {
		until = min(until, a.trust)
		text := a.describe()
		if a.how == "lost" {
			text += " (notified of the loss too late)"
		}
		who = append(who, text)
	}
	v.What = fmt.Sprintf("lock %s had %d holders at once, for at least %s: %s overlaps %s", last.name, len(beside)+1, brief(until-last.got), last.describe(), strings.Join(who, ", and "))
	return v
}

func explainLoss(short []deed) Violation {
	v := Violation{}
	for _, d := range short {
		a := d.(*addition)
		v.additions = append(v.additions, a)
		v.at = max(v.at, a.to)
	}
	slices.SortFunc(v.additions, func(a, b *addition) int { return cmp.Compare(a.to, b.to) })
	last := v.additions[len(v.additions)-1]
	v.What = fmt.Sprintf("%s lost an update: %s wrote %d + 1, overwriting the increment by %s", last.name, last.client, last.value, v.additions[0].client)
	return v
}

func (a *hold) who() string      { return fmt.Sprintf("%s#%d", a.client, a.id) }
func (a *hold) describe() string { return strings.TrimSpace(a.who() + " " + a.kind()) }

// lines lists what happened to the clients of a violation, and the faults that they had
// meanwhile. Times are in seconds since the beginning.
func (h *history) lines(v Violation) []string {
	type line struct {
		at   moment
		text string
	}
	var lines []line
	var clients []string
	add := func(t moment, format string, args ...any) {
		if t != 0 {
			lines = append(lines, line{t, fmt.Sprintf(format, args...)})
		}
	}
	for _, a := range v.holds {
		clients = append(clients, a.client)
		add(a.want, "%s requests %s", a.who(), a.name)
		if a.got == 0 {
			add(a.over, "%s gives up: %s", a.who(), a.err)
			continue
		}
		add(a.got, "%s acquires %s %s", a.who(), a.name, a.kind())
		add(a.trust, "%s last sees the lock as valid", a.who())
		switch a.how {
		case "freed":
			add(a.over, "%s releases %s", a.who(), a.err)
		case "lost":
			add(a.over, "%s detects the loss: %s", a.who(), a.err)
		default:
			add(a.over, "%s dies", a.who())
		}
	}
	for _, a := range v.additions {
		clients = append(clients, a.client)
		add(a.from, "%s reads %s with token %d", a.client, a.name, a.token)
		add(a.to, "%s writes %d + 1", a.client, a.value)
	}
	if len(lines) == 0 {
		return nil
	}
	order := func(a, b line) int { return cmp.Compare(a.at, b.at) }
	from, to := slices.MinFunc(lines, order).at, slices.MaxFunc(lines, order).at
	for _, f := range h.faults {
		if f.to < from || f.from > to || f.client != "" && !slices.Contains(clients, f.client) {
			continue
		}
		add(f.from, "FAULT: %s", f.what)
		if f.to > f.from+time.Millisecond {
			add(f.to, "FAULT OVER: %s", f.what)
		}
	}
	slices.SortStableFunc(lines, order)
	var told []string
	for _, l := range lines {
		told = append(told, fmt.Sprintf("%8.4f  %s", (l.at-h.began()).Seconds(), strings.TrimSpace(l.text)))
	}
	return told
}

// began returns when the first client asked for a lock.
func (h *history) began() moment {
	if len(h.holds) == 0 {
		return 0
	}
	return h.holds[0].want
}
