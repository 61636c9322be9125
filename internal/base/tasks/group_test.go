package tasks

import (
	"sync"
	"sync/atomic"
	"testing"
)

func TestGroup(t *testing.T) {
	var g Group
	var ran atomic.Int32
	goOn := make(chan struct{})
	g.Go(func() { <-goOn; ran.Add(1) })
	closed := make(chan struct{})
	go func() { g.Close(); close(closed) }()
	select {
	case <-closed:
		t.Error("Close did not wait")
	default:
	}
	close(goOn)
	<-closed
	if ran.Load() != 1 {
		t.Error("Close came back first")
	}
	var late sync.WaitGroup
	late.Add(1)
	g.Go(late.Done)
	late.Wait()
}

// What a plain WaitGroup forbids, and the race detector sees.
func TestGoBesideClose(t *testing.T) {
	for range 200 {
		var g Group
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() { g.Go(func() {}) })
			all.Go(g.Close)
		}
		all.Wait()
	}
}
