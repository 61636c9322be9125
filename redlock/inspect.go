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
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

var _ driver.Inspector = (*store)(nil)

// ballot counts on how many servers each holder has its lock.
type ballot struct {
	mu      sync.Mutex
	votes   map[string][]driver.Entry // by ID
	waiters map[string]driver.Entry   // by ID, from any server; only List adds them
}

func (b *ballot) add(e driver.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.votes == nil {
		b.votes = make(map[string][]driver.Entry)
		b.waiters = make(map[string]driver.Entry)
	}
	if e.Waits {
		b.waiters[e.ID] = e
	} else {
		b.votes[e.ID] = append(b.votes[e.ID], e)
	}
}

// holders returns those that have their locks on a majority. Left is how long that will
// last. HeldFor is the median, since a server may have got its copy late, or have a wrong clock.
func (b *ballot) holders(quorum int) (all []driver.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, votes := range b.votes {
		if len(votes) < quorum {
			continue
		}
		slices.SortFunc(votes, func(a, b driver.Entry) int { return cmp.Compare(b.Left, a.Left) })
		holder := votes[quorum-1]
		slices.SortFunc(votes, func(a, b driver.Entry) int { return cmp.Compare(a.HeldFor, b.HeldFor) })
		holder.HeldFor = votes[len(votes)/2].HeldFor
		all = append(all, holder)
	}
	slices.SortFunc(all, func(a, b driver.Entry) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// waiting returns the waiters that have no majority.
func (b *ballot) waiting(quorum int) (all []driver.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, e := range b.waiters {
		if len(b.votes[id]) < quorum {
			all = append(all, e)
		}
	}
	return all
}

// undecided returns the IDs of the claims that lack a majority, but may have one with the
// servers that did not answer.
func (b *ballot) undecided(quorum, silent int) (ids []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, votes := range b.votes {
		if len(votes) < quorum && len(votes)+silent >= quorum {
			ids = append(ids, id)
		}
	}
	return ids
}

var errUndecided = fmt.Errorf("%w: a claim has its lock on some servers, and those that could complete its majority do not answer", driver.ErrUnavailable)

// decide returns the entries that read finds, with errUndecided if a claim is undecided twice in a row.
// Once is not enough: it may have been in the middle of a Take or a Free.
func decide(read func() (entries []driver.Entry, undecided []string, err error)) ([]driver.Entry, error) {
	all, undecided, err := read()
	if err != nil || undecided == nil {
		return all, err
	}
	all, still, err := read()
	if slices.ContainsFunc(still, func(id string) bool { return slices.Contains(undecided, id) }) {
		return all, errUndecided
	}
	return all, err
}

// Inspect implements [driver.Inspector]. It returns the waiters of the server that has
// most. It does not call a lock free that may be held with servers that do not answer.
func (st *store) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	all, err := decide(func() ([]driver.Entry, []string, error) { return st.inspect(ctx, name) })
	if err != nil {
		return nil, err
	}
	return all, nil
}

// inspect asks the servers once. If nobody has a majority, undecided has the IDs of the claims
// that may have one with the servers that did not answer.
func (st *store) inspect(ctx context.Context, name string) (entries []driver.Entry, undecided []string, err error) {
	var b ballot
	var waiting []driver.Entry
	silent := len(st.nodes)
	err = st.askMajority(ctx, func(ctx context.Context, n *node) error {
		all, err := st.keyspace.Inspect(ctx, n.Client, name)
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
	b.mu.Lock()
	// These are copies, since a late answer may still change the originals.
	waiters := waiting
	unanswered := silent
	b.mu.Unlock()
	undecided = b.undecided(st.quorum, unanswered)
	holders := b.holders(st.quorum)
	if holders != nil {
		undecided = nil
	}
	return append(holders, waiters...), undecided, nil
}

// List implements [driver.Inspector]. After the holders that it is sure of, it yields an error if
// further locks may be held with servers that do not answer.
func (st *store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		all, err := decide(func() ([]driver.Entry, []string, error) { return st.list(ctx, prefix) })
		for _, e := range all {
			if !yield(e, nil) {
				return
			}
		}
		if err != nil {
			yield(driver.Entry{}, err)
		}
	}
}

// list scans the servers once.
func (st *store) list(ctx context.Context, prefix string) (entries []driver.Entry, undecided []string, err error) {
	var b ballot
	var answered atomic.Int32
	err = st.askMajority(ctx, func(ctx context.Context, n *node) error {
		for e, err := range st.keyspace.List(ctx, n.Client, prefix) {
			if err != nil {
				return err
			}
			if !slot.IsInternal(e.Name) && !contract.IsHidden(e.Name) { // hidden locks must not make List fail
				b.add(e)
			}
		}
		answered.Add(1)
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	undecided = b.undecided(st.quorum, len(st.nodes)-int(answered.Load()))
	return append(b.holders(st.quorum), b.waiting(st.quorum)...), undecided, nil
}

// Revoke implements [driver.Inspector]. It frees only a lock that its holder has released.
func (st *store) Revoke(ctx context.Context, e driver.Entry) error {
	var others atomic.Int32
	var released atomic.Bool
	err := st.askMajority(ctx, func(ctx context.Context, n *node) error {
		if found, marked, err := n.revokeReader(ctx, e); found || err != nil {
			released.CompareAndSwap(false, marked)
			return err
		}
		err := st.keyspace.Revoke(ctx, n.Client, e)
		if errors.Is(err, driver.ErrTaken) {
			others.Add(1)
			return errors.New("the holder has no entry on this server")
		}
		return err
	})
	if err == nil && released.Load() { // one server's mark proves it, and the others may never get theirs
		return st.askMajority(ctx, func(ctx context.Context, n *node) error { return n.freeReader(ctx, e) })
	}
	if err != nil && int(others.Load()) > len(st.nodes)-st.quorum {
		return driver.ErrTaken
	}
	return err
}
