package leasetable

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// A login is slow if it has taken slowLogin, and the server has sent a part of it within loginStep.
	slowLogin = 500 * time.Millisecond
	loginStep = 3 * time.Second
	loginPoll = 50 * time.Millisecond
)

// logins are the attempts to connect that are under way. Package connpool adds one when the last takes
// long, since it cannot see whether the server is silent or slow. A slow server gets one at a time.
type logins struct {
	mu      sync.Mutex
	pending []*login
}

type login struct {
	began   time.Time
	heardAt func() time.Time
}

func (l *login) isSlow() bool {
	return time.Since(l.began) > slowLogin && time.Since(l.heardAt()) < loginStep
}

// connect calls Source.Connect once no slow login is under way.
func (ls *logins) connect(ctx context.Context, source *Source) (Conn, error) {
	if source.Dialer == nil {
		return source.Connect(ctx)
	}
	l := new(login)
	ctx, l.heardAt = source.Dialer.Track(ctx)
	for !ls.begin(l) {
		if !backoff.Sleep(ctx, loginPoll) {
			return nil, ctx.Err()
		}
	}
	defer ls.end(l)
	return source.Connect(ctx)
}

func (ls *logins) begin(l *login) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if slices.ContainsFunc(ls.pending, (*login).isSlow) {
		return false
	}
	l.began = time.Now()
	ls.pending = append(ls.pending, l)
	return true
}

func (ls *logins) end(l *login) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.pending = slices.DeleteFunc(ls.pending, func(other *login) bool { return other == l })
}
