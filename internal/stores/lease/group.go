package lease

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// groupDelay returns how long a group waits for the commit before it, which may hang.
func groupDelay(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline) / 3
	}
	return time.Second
}

// groups is group commit for locks with many holders. Their concurrent calls would conflict
// with each other, so those that find a record busy share its next write.
type groups struct {
	mu    sync.Mutex
	byKey map[string]*group // the latest of each busy record
	ended time.Time         // when the last commit did
}

// isBusy reports whether the Store has just used a lock with many holders.
func (g *groups) isBusy() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.ended) < maxFellowPause
}

// group is the claims of one commit.
type group struct {
	claims []*driver.Claim
	open   bool               // it has not started, so claims may join
	cancel context.CancelFunc // of an open group
	done   chan struct{}
}

func (u *update) hasManyHolders() bool {
	return slices.ContainsFunc(u.claims, func(c *driver.Claim) bool { return c.Others > 0 })
}

// enter adds u to a group. If the record is idle it returns nil, and the caller must commit u
// and then call leave. Otherwise it returns a function that answers u's claims.
func (s *Store) enter(ctx context.Context, u *update) func() {
	s.groups.mu.Lock()
	defer s.groups.mu.Unlock()
	last := s.groups.byKey[u.key]
	if last != nil && last.open {
		last.claims = append(last.claims, u.claims...)
		return func() {
			defer context.AfterFunc(ctx, last.cancel)()
			<-last.done
		}
	}
	g := &group{claims: u.claims, open: last != nil, done: make(chan struct{})}
	if s.groups.byKey == nil {
		s.groups.byKey = make(map[string]*group)
	}
	s.groups.byKey[u.key], u.group = g, g
	if last == nil {
		return nil
	}
	ctx, g.cancel = context.WithCancel(ctx)
	return func() {
		defer g.cancel()
		select {
		case <-last.done:
		case <-time.After(groupDelay(ctx)):
		case <-ctx.Done():
		}
		s.groups.mu.Lock()
		g.open, u.claims = false, g.claims
		s.groups.mu.Unlock()
		s.commit(ctx, []*update{u})
		s.leave(u)
	}
}

func (s *Store) leave(u *update) {
	if u.group == nil {
		return
	}
	s.groups.mu.Lock()
	defer s.groups.mu.Unlock()
	if s.groups.byKey[u.key] == u.group {
		delete(s.groups.byKey, u.key)
	}
	s.groups.ended = time.Now()
	close(u.group.done)
}
