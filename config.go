package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/interlock-go/lock/driver"
)

// Config is the part of a service's configuration that describes its Lockers.
//
// Deprecated: Use config.Config, which is the same type.
type Config struct {
	Lockers map[string]LockerConfig `json:"lockers" yaml:"lockers"`
}

// LockerConfig describes one Locker.
//
// Deprecated: Use config.Entry, which is the same type.
type LockerConfig struct {
	URL     Secret  `json:"url" yaml:"url"` // as for Open
	Purpose Purpose `json:"purpose" yaml:"purpose"`

	// Fencing is the lowest level of fencing that an entry for correctness accepts.
	// The default is FencingConsensus.
	Fencing Fencing `json:"fencing,omitempty" yaml:"fencing,omitempty"`

	// Shared and Slots require shared locks and semaphores of the store, so that a store
	// without them fails at Open. They do not change the kind of lock that a call takes.
	Shared bool `json:"shared,omitempty" yaml:"shared,omitempty"`
	Slots  bool `json:"slots,omitempty" yaml:"slots,omitempty"`
}

// Purpose says how much harm a second holder would do.
//
// Deprecated: Use config.Purpose, which is the same type.
type Purpose string

// Purposes of a lock. An entry must name one.
//
// Deprecated: Use config.Efficiency and config.Correctness.
const (
	PurposeEfficiency  Purpose = "efficiency"  // a nuisance: work is done twice
	PurposeCorrectness Purpose = "correctness" // damage: each write needs a fencing token
)

// Format prints the entry with the URL as xxxxx. Without it, fmt would show the URL of a
// *LockerConfig in a struct when the verb does not fit a pointer, such as %s.
func (e LockerConfig) Format(f fmt.State, verb rune) {
	type bare LockerConfig
	fmt.Fprintf(f, fmt.FormatString(f, verb), bare(e))
}

// Format prints the Config with its URLs as xxxxx; see LockerConfig.Format.
func (c Config) Format(f fmt.State, verb rune) {
	type bare Config
	fmt.Fprintf(f, fmt.FormatString(f, verb), bare(c))
}

// Set is the opened Lockers of a Config. Its methods may be called from many goroutines
// at once.
//
// Deprecated: Use config.Set, which is the same type.
type Set struct {
	entries map[string]*setEntry
	lockers []*sharedLocker
	closed  atomic.Bool
}

// setEntry is one entry of a Set.
type setEntry struct {
	*sharedLocker
	fenced *FencedLocker // nil if its purpose is efficiency
}

// sharedLocker is the Locker of all entries that have one URL.
type sharedLocker struct {
	names  []string // of the entries
	locker Locker
}

// Open opens the Lockers of all entries. Entries with equal URLs share one Locker. opts
// apply to every Locker, and override the parameters of the URLs. Package config shows how
// to read a Config from a file.
//
// Open returns ErrInvalid for a mistake in an entry, ErrNoToken if a store's fencing level
// is too low for its entry, and ErrUnsupported if a store lacks a required kind of lock.
// The error names every entry that has a fault, and nothing is left open.
func (c Config) Open(ctx context.Context, opts ...SetupOption) (*Set, error) {
	if err := c.check(); err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	s := &Set{entries: make(map[string]*setEntry)}
	if err := s.open(ctx, c, opts); err != nil {
		return nil, errors.Join(fmt.Errorf("config: %w", err), s.Close())
	}
	return s, nil
}

// check finds the mistakes that can be found without a connection.
func (c Config) check() error {
	if len(c.Lockers) == 0 {
		return fmt.Errorf("%w: no lockers", ErrInvalid)
	}
	var mistakes []error
	for _, name := range slices.Sorted(maps.Keys(c.Lockers)) {
		e := c.Lockers[name]
		if _, _, err := driver.Find(string(e.URL)); err != nil {
			mistakes = append(mistakes, entryError(err, name))
		}
		if err := e.check(); err != nil {
			mistakes = append(mistakes, entryError(err, name))
		}
	}
	return errors.Join(mistakes...)
}

func (e LockerConfig) check() error {
	switch {
	case e.Purpose != PurposeEfficiency && e.Purpose != PurposeCorrectness:
		return fmt.Errorf("%w: unknown purpose %q: use efficiency if a second holder only wastes work, correctness if it would corrupt data", ErrInvalid, string(e.Purpose))
	case e.Purpose == PurposeEfficiency && e.Fencing != FencingNone:
		return fmt.Errorf("%w: fencing %v requires purpose correctness", ErrInvalid, e.Fencing)
	case e.Purpose == PurposeCorrectness && (e.Shared || e.Slots):
		return fmt.Errorf("%w: fencing tokens require an exclusive lock: put shared and slots in a second entry with the same URL and the purpose efficiency", ErrInvalid)
	case e.Fencing > FencingConsensus:
		return fmt.Errorf("%w: fencing %v (have volatile, durable, consensus)", ErrInvalid, e.Fencing)
	}
	return nil
}

// checkKinds refuses a store that lacks a kind of lock that the entry requires.
func (e LockerConfig) checkKinds(g Guarantees) error {
	var missing []error
	if e.Shared {
		missing = append(missing, (&settings{others: driver.Any}).checkKind(g))
	}
	if e.Slots {
		missing = append(missing, (&settings{others: 1}).checkKind(g))
	}
	return errors.Join(missing...)
}

func (s *Set) open(ctx context.Context, c Config, opts []SetupOption) error {
	var urls []Secret // of s.lockers; not kept, since they have passwords
	for _, name := range slices.Sorted(maps.Keys(c.Lockers)) {
		i := slices.Index(urls, c.Lockers[name].URL)
		if i < 0 {
			i = len(urls)
			urls, s.lockers = append(urls, c.Lockers[name].URL), append(s.lockers, new(sharedLocker))
		}
		s.lockers[i].names = append(s.lockers[i].names, name)
		s.entries[name] = &setEntry{sharedLocker: s.lockers[i]}
	}
	err := s.each(func(i int, l *sharedLocker) (err error) {
		l.locker, err = Open(ctx, string(urls[i]), opts...)
		return err
	})
	if err != nil {
		return err
	}
	var weak []error
	for _, name := range slices.Sorted(maps.Keys(c.Lockers)) {
		e := s.entries[name]
		if err := c.Lockers[name].checkKinds(e.locker.Guarantees()); err != nil {
			weak = append(weak, entryError(err, name))
		}
		if c.Lockers[name].Purpose == PurposeCorrectness {
			if e.fenced, err = Fenced(e.locker, cmp.Or(c.Lockers[name].Fencing, FencingConsensus)); err != nil {
				weak = append(weak, entryError(fmt.Errorf("purpose correctness: %w; set the entry's fencing field to accept a lower level", err), name))
			}
		}
	}
	return errors.Join(weak...)
}

// each calls f for all Lockers at the same time, and joins the errors.
func (s *Set) each(f func(i int, l *sharedLocker) error) error {
	errs := make([]error, len(s.lockers))
	var wg sync.WaitGroup
	for i, l := range s.lockers {
		wg.Go(func() {
			if err := f(i, l); err != nil {
				errs[i] = entryError(err, l.names...)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// entryError names the entries that an error is about.
func entryError(err error, names ...string) error {
	return fmt.Errorf("locker %s: %w", quoted(names), err)
}

func quoted(names []string) string {
	q := make([]string, len(names))
	for i, name := range names {
		q[i] = strconv.Quote(name)
	}
	return strings.Join(q, ", ")
}

// Locker returns the Locker of an entry for efficiency. It returns ErrInvalid if there is
// no such entry, or if it is for correctness.
//
// Entries with equal URLs have the same Locker. Close the Set, not the Locker.
func (s *Set) Locker(name string) (Locker, error) {
	e, err := s.entry(name)
	switch {
	case err != nil:
		return nil, err
	case e.fenced != nil:
		return nil, entryError(fmt.Errorf("%w: configured for correctness: use Set.Fenced", ErrInvalid), name)
	}
	return e.locker, nil
}

// Fenced returns the FencedLocker of an entry for correctness. It returns ErrInvalid if
// there is no such entry, or if it is for efficiency.
func (s *Set) Fenced(name string) (*FencedLocker, error) {
	e, err := s.entry(name)
	switch {
	case err != nil:
		return nil, err
	case e.fenced == nil:
		return nil, entryError(fmt.Errorf("%w: configured for efficiency: use Set.Locker", ErrInvalid), name)
	}
	return e.fenced, nil
}

func (s *Set) entry(name string) (*setEntry, error) {
	if s == nil || s.entries == nil {
		return nil, entryError(fmt.Errorf("%w: uninitialized Set: use Config.Open", ErrInvalid), name)
	}
	if s.closed.Load() {
		return nil, entryError(ErrClosed, name)
	}
	e := s.entries[name]
	if e == nil {
		return nil, entryError(fmt.Errorf("%w: not configured (have %s)", ErrInvalid, quoted(slices.Sorted(maps.Keys(s.entries)))), name)
	}
	return e, nil
}

// Close closes all Lockers at the same time, so it takes no longer than one of them, and
// joins their errors. A second call returns ErrClosed.
func (s *Set) Close() error {
	if s == nil {
		return fmt.Errorf("close set: %w: nil Set", ErrInvalid)
	}
	if s.closed.Swap(true) {
		return fmt.Errorf("close set: %w", ErrClosed)
	}
	return s.each(func(_ int, l *sharedLocker) error {
		if l.locker == nil { // it could not be opened
			return nil
		}
		if err := l.locker.Close(); !errors.Is(err, ErrClosed) { // else a user has closed it, against the advice
			return err
		}
		return nil
	})
}
