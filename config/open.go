package config

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/feature/configfile"
	"github.com/interlock-go/lock/internal/feature/needs"
	"github.com/interlock-go/lock/internal/feature/pair"
	"github.com/interlock-go/lock/internal/feature/private"
)

// Open opens the Lockers of all entries, and checks that each store meets its entry's needs.
// opts apply to every Locker, and override the parameters of the URLs.
//
// An entry for correctness adds fencing=counter to a URL of Redis or Redlock, so that the store gives
// tokens. Entries share one Locker if both their URL and their SecondURL are then equal.
//
// Open returns lock.ErrInvalid for a mistake in an entry or a TTL that its store refuses,
// lock.ErrNoToken if a store's fencing level is too low, and lock.ErrUnsupported if a store does
// not meet another need. It also returns the errors of [lock.Open]. The error names every entry
// that has a fault, each unmet need, and the stores that would do. Nothing is left open.
func (c Config) Open(ctx context.Context, opts ...lock.SetupOption) (*Set, error) {
	if ctx == nil {
		return nil, fmt.Errorf("config: %w: nil context", lock.ErrInvalid)
	}
	entries := make(map[string]configfile.Entry)
	for name, e := range c.Lockers {
		entries[name] = configfile.Entry(e)
	}
	opts = slices.Clone(opts) // they may be applied later
	groups, err := needs.Parse(entries, opts)
	if err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	s := &Set{entries: make(map[string]*setEntry)} // it does not keep the groups, which have passwords
	for _, g := range groups {
		s.lockers = append(s.lockers, &sharedLocker{names: g.Names})
	}
	err = s.each(func(i int, l *sharedLocker) (err error) {
		l.locker, err = openGroup(ctx, groups[i], opts)
		return err
	})
	for i, l := range s.lockers {
		for _, e := range groups[i].Entries {
			entry := &setEntry{sharedLocker: l}
			s.entries[e.Name] = entry
			if err == nil && e.Fencing != lock.FencingNone { // its purpose is correctness
				entry.fenced, err = lock.Fenced(l.locker, e.Fencing)
			}
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("config: %w", err), s.Close())
	}
	return s, nil
}

// openGroup returns errors that name the entries.
func openGroup(ctx context.Context, g *needs.Group, opts []lock.SetupOption) (lock.Locker, error) {
	if !g.Entries[0].StartIfDown {
		return connect(ctx, g, opts)
	}
	if err := g.CheckOffline(); err != nil {
		return nil, err
	}
	l, err := private.OpenOrRetry(ctx, g.AssumedBackend(), []lock.SetupOption{g.Options}, func(ctx context.Context) (lock.Locker, error) {
		return connect(ctx, g, opts)
	})
	return l, needs.NameOnce(err, g.Names...)
}

// connect makes one attempt to open the stores, and checks them.
func connect(ctx context.Context, g *needs.Group, opts []lock.SetupOption) (l lock.Locker, err error) {
	if g.Second == "" {
		l, err = lock.Open(ctx, g.URL, opts...)
	} else {
		l, err = pair.Open(ctx, g.URL, g.Second, opts...)
	}
	if err != nil {
		return nil, needs.Errors([]error{err, g.AdviseOnDefaults(err)}, g.Names...)
	}
	if err := g.CheckLocker(l); err != nil {
		if closing := l.Close(); !errors.Is(closing, lock.ErrUnavailable) { // which would pass for an outage
			err = errors.Join(err, closing)
		}
		return nil, err
	}
	var jobs []string
	for _, e := range g.Entries {
		jobs = append(jobs, e.CopyRecords...)
	}
	pair.CopyRecordsInBackground(l, jobs)
	return l, nil
}
