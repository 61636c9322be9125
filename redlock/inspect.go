package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

var _ driver.Inspector = (*store)(nil)

// ballot counts on how many servers each holder has its lock.
type ballot struct {
	mu    sync.Mutex
	votes map[string][]driver.Entry // by ID
}

func (b *ballot) add(e driver.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.votes == nil {
		b.votes = make(map[string][]driver.Entry)
	}
	b.votes[e.ID] = append(b.votes[e.ID], e)
}

// holders returns those that have their locks on a majority. Left is how long that will
// last.
func (b *ballot) holders(quorum int) (all []driver.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, votes := range b.votes {
		if len(votes) < quorum {
			continue
		}
		slices.SortFunc(votes, func(a, b driver.Entry) int { return cmp.Compare(b.Left, a.Left) })
		all = append(all, votes[quorum-1])
	}
	slices.SortFunc(all, func(a, b driver.Entry) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// Inspect implements [driver.Inspector]. It returns the waiters of the server that has
// most. It does not call a lock free that may be held with servers that do not answer.
func (s *store) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	all, undecided, err := s.inspect(ctx, name)
	if err != nil || undecided == nil {
		return all, err
	}
	all, still, err := s.inspect(ctx, name) // they may have been in the middle of a Take or a Free
	if slices.ContainsFunc(still, func(id string) bool { return slices.Contains(undecided, id) }) {
		return nil, fmt.Errorf("%w: a claim has the lock on some servers, and those that could complete its majority do not answer", driver.ErrUnavailable)
	}
	return all, err
}

// inspect asks the servers once. If nobody has a majority, undecided has the IDs of the claims
// that may have one with the servers that did not answer.
func (s *store) inspect(ctx context.Context, name string) (entries []driver.Entry, undecided []string, err error) {
	var b ballot
	var waiting []driver.Entry
	silent := len(s.nodes)
	err = s.askMajority(ctx, func(ctx context.Context, n *node) error {
		all, err := s.keyspace.Inspect(ctx, n.client, name)
		for len(all) > 0 && !all[0].Waits {
			b.add(all[0])
			all = all[1:]
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if len(all) > len(waiting) {
			waiting = all
		}
		if err == nil {
			silent--
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	holders := b.holders(s.quorum)
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, votes := range b.votes {
		if holders == nil && len(votes)+silent >= s.quorum {
			undecided = append(undecided, id)
		}
	}
	return append(holders, waiting...), undecided, nil
}

// List implements [driver.Inspector].
func (s *store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		var b ballot
		err := s.askMajority(ctx, func(ctx context.Context, n *node) error {
			for e, err := range s.keyspace.List(ctx, n.client, prefix) {
				if err != nil {
					return err
				}
				if !slot.IsInternal(e.Name) {
					b.add(e)
				}
			}
			return nil
		})
		if err != nil {
			yield(driver.Entry{}, err)
			return
		}
		for _, e := range b.holders(s.quorum) {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// Revoke implements [driver.Inspector]. It frees only a lock that its holder has released.
func (s *store) Revoke(ctx context.Context, e driver.Entry) error {
	var others atomic.Int32
	var released atomic.Bool
	err := s.askMajority(ctx, func(ctx context.Context, n *node) error {
		if found, marked, err := n.revokeReader(ctx, e); found || err != nil {
			released.CompareAndSwap(false, marked)
			return err
		}
		err := s.keyspace.Revoke(ctx, n.client, e)
		if errors.Is(err, driver.ErrTaken) {
			others.Add(1)
			return errors.New("the holder has no entry on this server")
		}
		return err
	})
	if err == nil && released.Load() { // one server's mark proves it, and the others may never get theirs
		return s.askMajority(ctx, func(ctx context.Context, n *node) error { return n.freeReader(ctx, e) })
	}
	if err != nil && int(others.Load()) > len(s.nodes)-s.quorum {
		return driver.ErrTaken
	}
	return err
}
