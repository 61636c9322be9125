package fencing

import (
	"context"
	"errors"
	"sync"
	"time"
)

// While Shared transactions overlap, postgresCheckSnapshot would fail on every retry. So after
// it has failed, this process begins no further ones for the resource, until a retry has passed
// or a time is up. Fencing itself does not rely on this.

const (
	minPause = 500 * time.Millisecond // for the caller to begin again
	maxPause = 5 * time.Second
)

// errPaused makes WriteShared return its connection, which the retry may need, and wait.
var errPaused = errors.New("shared transactions are paused for an exclusive one; retry")

type pause struct {
	timer *time.Timer
	ended chan struct{}
}

var (
	pausesMu sync.Mutex
	pauses   = make(map[string]pause) // by resource
)

// pauseSharers begins or extends a pause. The retry may wait as long as the failed attempt has,
// for the sharers that had queued behind that.
func pauseSharers(resource string, waited time.Duration) {
	length := min(minPause+2*waited, maxPause)
	pausesMu.Lock()
	defer pausesMu.Unlock()
	if p, ok := pauses[resource]; ok {
		p.timer.Reset(length)
		return
	}
	pauses[resource] = pause{time.AfterFunc(length, func() { resumeSharers(resource) }), make(chan struct{})}
}

func resumeSharers(resource string) {
	pausesMu.Lock()
	defer pausesMu.Unlock()
	if p, ok := pauses[resource]; ok {
		p.timer.Stop()
		close(p.ended)
		delete(pauses, resource)
	}
}

func currentPause(resource string) (p pause, paused bool) {
	pausesMu.Lock()
	defer pausesMu.Unlock()
	p, paused = pauses[resource]
	return p, paused
}

// awaitPause returns when the resource's sharers may go on, after limit, or when ctx has ended.
func awaitPause(ctx context.Context, resource string, limit time.Duration) {
	if p, paused := currentPause(resource); paused {
		select {
		case <-p.ended:
		case <-time.After(limit):
		case <-ctx.Done():
		}
	}
}
