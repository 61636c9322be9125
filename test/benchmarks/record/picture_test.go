package record

import (
	"fmt"
	"html"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// step is something that happened in a cell.
type step struct {
	at   time.Duration
	text string
}

const pictureStyle = `<style>
  svg { font: 15px system-ui, -apple-system, "Segoe UI", "DejaVu Sans", sans-serif; --ink: #1f2328; --soft: #59636e; --card: #ffffff; --line: #d1d9e0; --a: #0969da; --b: #8250df; --bad: #cf222e; --on: #ffffff }
  @media (prefers-color-scheme: dark) { svg { --ink: #f0f6fc; --soft: #9198a1; --card: #0d1117; --line: #3d444d; --a: #4493f8; --b: #ab7df8; --bad: #f85149; --on: #0d1117 } }
  text { fill: var(--ink) }
  .head { font-weight: 600; font-size: 17px }
  .soft { fill: var(--soft) }
  .on { fill: var(--on); text-anchor: middle; font-size: 13px }
  .bad { fill: var(--bad); font-weight: 600 }
  .A { fill: var(--a) } .B { fill: var(--b) }
  .r { fill: var(--bad); opacity: .25 }
  line { stroke: var(--line); stroke-width: 1.5 }
</style>
`

// draw draws who trusted in the lock, and when, over what happened.
func (c *cell) draw(t *testing.T, path, title string) {
	time.Sleep(time.Second) // for the next holder to be seen
	c.mu.Lock()
	defer c.mu.Unlock()
	const left, right, lanes = 60, 650, 62
	begin, end := c.trusts[0].since.Add(-time.Second/4).Sub(c.began), time.Since(c.began)
	x := func(at time.Duration) int { return left + int((at-begin)*(right-left)/(end-begin)) }
	steps := slices.DeleteFunc(slices.Clone(c.steps), func(s step) bool { return s.at < begin })
	bottom := lanes + 44*len(c.trusts)

	var b strings.Builder
	labelled := 0
	for i, s := range steps {
		at := x(s.at)
		fmt.Fprintf(&b, "<line x1=\"%d\" x2=\"%[1]d\" y1=\"%d\" y2=\"%d\"/>", at, lanes-8, bottom)
		if at > labelled+14 { // there is room
			fmt.Fprintf(&b, "<text class=\"soft\" x=\"%d\" y=\"%d\" text-anchor=\"middle\">%d</text>", at, bottom+16, i+1)
			labelled = at
		}
		fmt.Fprintf(&b, "<text class=\"soft\" x=\"20\" y=\"%d\">%d</text><text x=\"%d\" y=\"%[1]d\">%.2[4]f s: %s</text>\n",
			bottom+46+22*i, i+1, left, (s.at - begin).Seconds(), html.EscapeString(s.text))
	}
	var before time.Time
	for i, tr := range c.trusts {
		last, told := tr.until(10 * time.Millisecond)
		if !told {
			last = c.began.Add(end)
		}
		from, to, y := x(tr.since.Sub(c.began)), x(last.Sub(c.began)), lanes+44*i
		fmt.Fprintf(&b, "<text class=\"soft\" x=\"20\" y=\"%d\">%s</text><rect class=\"%[2]s\" x=\"%d\" y=\"%d\" width=\"%d\" height=\"30\" rx=\"5\"/><text class=\"on\" x=\"%d\" y=\"%[1]d\">holds the lock</text>\n",
			y+20, tr.who, from, y, max(to-from, 2), (from+to)/2)
		if both := before.Sub(tr.since); i > 0 && both > 0 {
			fmt.Fprintf(&b, "<rect class=\"r\" x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\"/><text class=\"bad\" x=\"%d\" y=\"34\" text-anchor=\"end\">two holders for %s</text>\n",
				from, lanes-8, x(before.Sub(c.began))-from, bottom-lanes+8, right, about(both))
		}
		before = last
	}
	height := bottom + 46 + 22*len(steps)
	svg := fmt.Sprintf("<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 680 %d\" role=\"img\" aria-labelledby=\"t\">\n<title id=\"t\">%s</title>\n%s"+
		"<rect x=\"1\" y=\"1\" width=\"678\" height=\"%d\" rx=\"10\" fill=\"var(--card)\" stroke=\"var(--line)\"/>\n<text class=\"head\" x=\"20\" y=\"34\">%[2]s</text>\n%[5]s</svg>\n",
		height, html.EscapeString(title), pictureStyle, height-2, b.String())
	if err := os.WriteFile(path, []byte(svg), 0o666); err != nil {
		t.Error(err)
	}
}
