package acceptance

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// spreadGroup is the processes that call leader.Spread on one store, which they reach through proxies.
type spreadGroup struct {
	*workspace

	store   *deployment
	url     string
	proxies []*faultproxy.Proxy

	names   []string // the list of new processes
	live    []spreadMember
	started int

	judge  *termJudge
	events *os.File     // the journal
	unread bytes.Buffer // a line that is still being written
}

type spreadMember struct {
	*process

	name  string
	names []string
}

func newSpreadGroup(t *testing.T, store string, names []string) *spreadGroup {
	g := &spreadGroup{names: names}
	g.store = deploy(t, stores[store], catalog.Options{Route: func(addr string) string {
		p, err := faultproxy.New(addr)
		must(t, err)
		t.Cleanup(p.Close)
		g.proxies = append(g.proxies, p)
		return p.Addr()
	}})
	g.url = catalog.WithQuery(cmp.Or(g.store.FencedURL, g.store.URL), "ttl="+spreadTTL.String())
	if store == "redlock" {
		g.url = catalog.WithQuery(g.url, "quarantine=off")
	}
	g.openJournal(t)
	return g
}

func (g *spreadGroup) openJournal(t *testing.T) {
	g.workspace, g.judge = newWorkspace(t, g.url), newTermJudge(g.store.FencedURL != "")
	var err error
	g.events, err = os.Open(string(g.journal))
	must(t, err)
	t.Cleanup(func() { g.events.Close() })
}

// add starts a process, and returns when that has opened its Locker.
func (g *spreadGroup) add() {
	g.started++
	name := fmt.Sprint("process-", g.started)
	g.writeNames(name)
	g.live = append(g.live, spreadMember{g.service("spread", name).prints("ready"), name, g.names})
}

func (g *spreadGroup) writeNames(process string) {
	path := filepath.Join(g.dir, process+".names")
	must(g.t, os.Rename(writeFile(g.t, path+".new", strings.Join(g.names, "\n"), 0o600), path))
}

// remove sends a signal to the oldest process, which then does not count as live.
func (g *spreadGroup) remove(s syscall.Signal) spreadMember {
	m := g.live[0]
	g.live = g.live[1:]
	if s != syscall.SIGTERM {
		g.note(processStopped, m)
	}
	m.signal(s)
	return m
}

func (g *spreadGroup) note(kind termEventKind, m spreadMember) {
	f, err := os.OpenFile(string(g.journal), os.O_WRONLY|os.O_APPEND, 0)
	must(g.t, err)
	defer f.Close()
	_, err = fmt.Fprintln(f, termEvent{kind: kind, process: m.name, at: time.Now()})
	must(g.t, err)
}

func (g *spreadGroup) setNetwork(mode faultproxy.Mode) {
	for _, p := range g.proxies {
		p.SetMode(mode)
		if mode == faultproxy.Refuse {
			p.Cut()
		}
	}
}

func (g *spreadGroup) requests() (n int64) {
	for _, p := range g.proxies {
		n += p.Requests()
	}
	return n
}

// await judges the journal's new lines until ok is true.
func (g *spreadGroup) await(what string, ok func() bool) {
	g.t.Helper()
	var running []*process
	for _, m := range g.live {
		running = append(running, m.process)
	}
	await(g.t, what, func() bool {
		_, err := g.unread.ReadFrom(g.events)
		must(g.t, err)
		for line := range bytes.Lines(g.unread.Next(bytes.LastIndexByte(g.unread.Bytes(), '\n') + 1)) {
			must(g.t, g.judge.check(string(line)))
		}
		return ok()
	}, running...)
}

// shares counts the running terms of each process.
func (g *spreadGroup) shares() map[string]int {
	shares := map[string]int{}
	for name := range g.judge.running {
		shares[g.judge.last[name].process]++
	}
	return shares
}

// isSpread reports whether live processes lead exactly the names that they list, in even shares
// if they have the same list.
func (g *spreadGroup) isSpread() bool {
	shares, sameList := g.shares(), true
	least, most, sum := len(g.judge.running), 0, 0
	for _, m := range g.live {
		n := shares[m.name]
		least, most, sum = min(least, n), max(most, n), sum+n
		sameList = sameList && slices.Equal(m.names, g.names)
	}
	if sum < len(g.judge.running) || sameList && (most-least > 1 || sum != len(g.names)) {
		return false
	}
	return !slices.ContainsFunc(g.live, func(m spreadMember) bool {
		return slices.ContainsFunc(m.names, func(name string) bool { return !g.judge.running[name] })
	})
}

// leastMoves is how many names must move from their leaders in before to make even shares.
func (g *spreadGroup) leastMoves(before map[string]termEvent) int {
	had := map[string]int{}
	for _, name := range g.names {
		had[before[name].process]++
	}
	moves, share, extra := len(g.names), len(g.names)/len(g.live), len(g.names)%len(g.live)
	for _, m := range g.live {
		moves -= min(had[m.name], share)
		if had[m.name] > share && extra > 0 {
			moves, extra = moves-1, extra-1
		}
	}
	return moves
}

// rebalance is what followed an event.
type rebalance struct {
	took         time.Duration // until the last term began
	moves, least int
}

func (r rebalance) String() string {
	return fmt.Sprintf("%.1f s, %d/%d", r.took.Seconds(), r.moves, r.least)
}

// spreadTurn keeps the groups from needing the processors together. A group holds it from an event
// until its names are spread, but not for long if they are few.
var spreadTurn sync.Mutex

// after causes an event, and waits until the names are spread and no term has begun for a while.
func (g *spreadGroup) after(event string, cause func()) rebalance {
	g.t.Helper()
	const turnPerName, quiet = 4 * time.Millisecond, 2 * time.Second
	spreadTurn.Lock()
	endTurn := sync.OnceFunc(spreadTurn.Unlock)
	time.AfterFunc(time.Duration(len(g.names))*turnPerName, endTurn)

	j := g.judge
	before, moves, losses := maps.Clone(j.last), j.moves, j.losses
	cause()
	began := time.Now()
	lines, spread := -1, false
	g.await("the names to be spread after "+event, func() bool {
		if lines != j.lines {
			lines, spread = j.lines, g.isSpread()
		}
		if !spread {
			return false
		}
		endTurn()
		return min(time.Since(began), time.Since(j.lastBegin)) >= quiet
	})
	r := rebalance{max(0, j.lastBegin.Sub(began)), j.moves - moves, g.leastMoves(before)}
	g.t.Logf("%s: %v moves, %d locks lost, shares %v", event, r, j.losses-losses, slices.Sorted(maps.Values(g.shares())))
	return r
}
