//go:build compat

package compat

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestHeldFor has a holder of each version wait and then hold, while both versions inspect it. They
// must agree on its owner and token. HeldFor must not include the wait, and be known for today's holder.
func TestHeldFor(t *testing.T) {
	old, current := buildPeer(t, lastRelease(t)), buildPeer(t, today(t))
	running := make(chan struct{}, cellsAtOnce)
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, row := range rows {
		if row.name == "fence.Postgres" { // the rows of the stores come first
			break
		}
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			t.Run(row.name, func(t *testing.T) {
				url := row.start(t).address
				before, after := old.open(t, url), current.open(t, url)
				checkHeldFor(t, after, old.open(t, url), before, after, false)
				checkHeldFor(t, before, current.open(t, url), before, after, true)
			})
		})
	}
}

func checkHeldFor(t *testing.T, first, holder, oldReader, newReader *peer, mustKnow bool) {
	const age, tolerance = 3 * time.Second, 1500 * time.Millisecond
	name := newName()
	must(t, first.do("acquire", name))
	granted := make(chan error, 1)
	go func() { granted <- holder.do("acquire", name) }()
	time.Sleep(age)
	released := time.Now()
	must(t, first.do("release"))
	must(t, <-granted)
	time.Sleep(age)

	oldView, err := oldReader.call("ok", "holder", name)
	must(t, err)
	newView, err := newReader.call("ok", "holder", name)
	must(t, err)
	_, oldRest, _ := strings.Cut(oldView, " ")
	text, newRest, _ := strings.Cut(newView, " ")
	if oldRest != newRest {
		t.Errorf("the last release sees the holder %s, and today's code %s", oldRest, newRest)
	}
	var heldFor time.Duration
	_, err = fmt.Sscan(text, &heldFor)
	must(t, err)
	isRight := heldFor > age-tolerance && heldFor < time.Since(released)+tolerance
	if !isRight && (heldFor != 0 || mustKnow) {
		t.Errorf("HeldFor is %v, %v after the hand-off", heldFor, time.Since(released))
	}
	t.Logf("today's holder: %t, HeldFor %v", mustKnow, heldFor)
	must(t, holder.do("release"))
}
