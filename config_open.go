package lock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/interlock-go/lock/internal/base/textlist"
)

// Open opens the Lockers of all entries, and checks that each store meets its entry's needs.
// Entries with equal URLs share one Locker. opts apply to every Locker, and override the
// parameters of the URLs. Package config documents the errors, and shows how to read a Config
// from a file.
func (c Config) Open(ctx context.Context, opts ...SetupOption) (*Set, error) {
	if ctx == nil {
		return nil, fmt.Errorf("config: %w: nil context", ErrInvalid)
	}
	groups, err := c.parse(slices.Clone(opts))
	if err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	s := &Set{entries: make(map[string]*setEntry)} // it does not keep the groups, which have passwords
	for _, g := range groups {
		s.lockers = append(s.lockers, &sharedLocker{names: g.names})
	}
	err = s.each(func(i int, l *sharedLocker) (err error) {
		l.locker, err = groups[i].open(ctx)
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("config: %w", err), s.Close())
	}
	for i, l := range s.lockers {
		for _, e := range groups[i].entries {
			s.entries[e.name] = &setEntry{sharedLocker: l}
			if e.Purpose == PurposeCorrectness {
				s.entries[e.name].fenced = &FencedLocker{locker: l.locker, atLeast: e.Fencing}
			}
		}
	}
	return s, nil
}

// entryGroup is the entries that share a Locker.
type entryGroup struct {
	url, second string
	opts        []SetupOption
	entries     []*entryConfig
	names       []string      // of the entries
	allOpts     []SetupOption // those of the URLs, and opts
}

// parse groups the entries, and finds the mistakes that can be found without a connection.
func (c Config) parse(opts []SetupOption) ([]*entryGroup, error) {
	if len(c.Lockers) == 0 {
		return nil, fmt.Errorf("%w: no lockers", ErrInvalid)
	}
	var groups []*entryGroup
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(c.Lockers)) {
		e, mistakes := c.Lockers[name].parse(name)
		errs = append(errs, entryErrors(mistakes, name))
		url, second := string(e.URL), string(e.SecondURL)
		i := slices.IndexFunc(groups, func(g *entryGroup) bool { return g.url == url && g.second == second })
		if i < 0 {
			i = len(groups)
			groups = append(groups, &entryGroup{url: url, second: second, opts: opts})
		}
		groups[i].entries = append(groups[i].entries, e)
		groups[i].names = append(groups[i].names, name)
	}
	for _, g := range groups {
		errs = append(errs, entryErrors([]error{g.parseURLs(), g.checkStartIfDown()}, g.names...))
	}
	return groups, errors.Join(errs...)
}

func (g *entryGroup) parseURLs() (err error) {
	if g.second == "" {
		_, _, g.allOpts, err = parseOpen(g.url, g.opts)
		return err
	}
	m, err := parseMove(g.url, g.second, g.opts)
	if err == nil {
		g.allOpts = m.opts
	}
	return err
}

func (g *entryGroup) checkStartIfDown() error {
	var without []string
	for _, e := range g.entries {
		if !e.StartIfDown {
			without = append(without, e.name)
		}
	}
	if len(without) == 0 || len(without) == len(g.entries) {
		return nil
	}
	return fmt.Errorf("%w: entries with equal URLs share a Locker, so all or none must have start_if_down, but it is missing in %s", ErrInvalid, quoted(without))
}

// open returns errors that name the entries.
func (g *entryGroup) open(ctx context.Context) (Locker, error) {
	if !g.entries[0].StartIfDown {
		return g.connect(ctx)
	}
	if err := g.checkNeedsOffline(); err != nil {
		return nil, err
	}
	l, err := openOrRetry(ctx, g.assumedBackend(), g.allOpts, g.connect)
	if err != nil && !errors.As(err, new(*namedError)) {
		err = entryError(err, g.names...)
	}
	return l, err
}

// connect makes one attempt to open the stores, and checks them.
func (g *entryGroup) connect(ctx context.Context) (l Locker, err error) {
	if g.second == "" {
		l, err = Open(ctx, g.url, g.opts...)
	} else {
		l, err = openBoth(ctx, g.url, g.second, g.opts)
	}
	if err != nil {
		return nil, entryErrors([]error{err, g.adviseOnDefaults(err)}, g.names...)
	}
	if err := g.checkNeeds(capabilitiesOf(l)); err != nil {
		if closing := l.Close(); !errors.Is(closing, ErrUnavailable) { // which would pass for an outage
			err = errors.Join(err, closing)
		}
		return nil, err
	}
	var jobs []string
	for _, e := range g.entries {
		jobs = append(jobs, textlist.Items(e.CopyRecords)...)
	}
	copyRecordsInBackground(l, jobs)
	return l, nil
}
