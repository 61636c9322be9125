package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// urlNames are the names of a move's URLs in errors.
var urlNames = [2]string{"first URL", "second URL"}

// lockParams has the parameters of a URL that apply to the pair of stores, and their settings.
var lockParams = map[string]func(*settings) any{
	"ttl":      func(s *settings) any { return s.ttl },
	"grace":    func(s *settings) any { return s.grace },
	"min_hold": func(s *settings) any { return s.minHold },
	"max_hold": func(s *settings) any { return s.maxHold },
	"owner":    func(s *settings) any { return s.owner },
	"renew":    func(s *settings) any { return s.noRenew },
}

var errSameStore = fmt.Errorf("%w: both URLs name the same store: a move needs another server, database, table or prefix", ErrInvalid)

// move is the two parsed URLs of a Locker that holds each lock on both stores.
type move struct {
	urls [2]moveURL
	opts []SetupOption // of the pair
	ttl  time.Duration // 0 for the default
}

type moveURL struct {
	url    *driver.URL
	opener driver.Opener
	opts   []SetupOption // from its parameters
	setup  setup         // what opts set
	store  string        // see storePart; it may have secrets
}

// openBoth is Open for a move: the Locker holds each lock on both stores, and its Close closes
// them. Tokens come from url, plus its token_base. The other settings of either URL apply to the pair.
//
// The error matches ErrUnavailable only if nothing else is known to be wrong.
func openBoth(ctx context.Context, url, second string, opts []SetupOption) (Locker, error) {
	l, b, err := dialBoth(ctx, url, second, opts)
	if err != nil {
		return nil, err
	}
	if b.isOneStore(ctx) {
		_ = l.Close() // its ErrUnavailable would hide the mistake
		return nil, fmt.Errorf("open: %w", errSameStore)
	}
	return l, nil
}

// OpenBoth is openBoth for package optional. It takes no lock, so two spellings of one store are
// found only by an acquisition.
func (option) OpenBoth(ctx context.Context, url, second string, opts []SetupOption) (Locker, error) {
	l, _, err := dialBoth(ctx, url, second, opts)
	return l, err
}

func dialBoth(ctx context.Context, url, second string, opts []SetupOption) (Locker, *both, error) {
	if ctx == nil {
		return nil, nil, fmt.Errorf("open: %w: nil context", ErrInvalid)
	}
	m, err := parseMove(url, second, opts)
	if err != nil {
		return nil, nil, fmt.Errorf("open: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var sides [2]Locker
	var errs [2]error
	var wg sync.WaitGroup
	for i := range sides {
		wg.Go(func() {
			sides[i], errs[i] = m.dialSide(ctx, i)
			if errs[i] != nil && !isOutage(errs[i]) {
				// A silent store must not delay this error, but a mistake in its URL should be named too.
				time.AfterFunc(100*time.Millisecond, cancel)
			}
		})
	}
	wg.Wait()
	var l Locker
	var b *both
	if err = permanentFirst(errs); err == nil {
		l, b, err = m.join(sides)
	}
	for _, s := range sides {
		if err != nil && s != nil {
			_ = s.Close() // it holds nothing
		}
	}
	return l, b, err
}

// parseMove is the part of openBoth that needs no connection.
func parseMove(url, second string, opts []SetupOption) (*move, error) {
	m := new(move)
	var errs [2]error
	for i, text := range [...]string{url, second} {
		if err := m.urls[i].parse(text); err != nil {
			errs[i] = fmt.Errorf("%s: %w", urlNames[i], err)
		}
	}
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	first, other := &m.urls[0], &m.urls[1]
	if first.store == other.store {
		return nil, errSameStore
	}
	var unequal []string
	for name, value := range lockParams {
		if first.url.Has(name) && other.url.Has(name) && value(&first.setup.settings) != value(&other.setup.settings) {
			unequal = append(unequal, name)
		}
	}
	if len(unequal) > 0 {
		slices.Sort(unequal)
		return nil, fmt.Errorf("%w: the two URLs have different values for %s: a lock setting applies to both stores, so give them the same value", ErrInvalid, strings.Join(unequal, ", "))
	}
	given := setup{tokenBase: -1}
	if err := given.apply(opts); err != nil {
		return nil, err
	}
	for i := range m.urls {
		if u := &m.urls[i]; given.tokenBase >= 0 && u.url.Has("token_base") && u.setup.tokenBase != given.tokenBase {
			return nil, fmt.Errorf("%s: %w: the option TokenBase would override its token_base: remove the option, and put each store's base in its URL", urlNames[i], ErrInvalid)
		}
	}
	m.opts = slices.Concat(other.opts, first.opts, []SetupOption{TokenBase(first.setup.tokenBase)}, opts)
	m.ttl = cmp.Or(given.ttl, first.setup.ttl, other.setup.ttl)
	return m, nil
}

func (u *moveURL) parse(text string) (err error) {
	u.url, u.opener, u.opts, err = parseOpen(text, nil)
	if err != nil {
		return err
	}
	u.store = storePart(text)
	return u.setup.apply(u.opts)
}

// storePart returns a URL without the Locker's parameters, and with the others in order.
func storePart(url string) string {
	address, query, _ := strings.Cut(driver.TrimURL(url), "?")
	params := slices.DeleteFunc(strings.Split(query, "&"), func(param string) bool {
		name, _, _ := strings.Cut(param, "=")
		return name == "" || name == "token_base" || lockParams[name] != nil
	})
	slices.Sort(params)
	return address + "?" + strings.Join(params, "&")
}

// dialSide opens one store. Its Locker gets no Observer, Logger or token base: the pair has those.
func (m *move) dialSide(ctx context.Context, i int) (Locker, error) {
	u := &m.urls[i]
	var opts []SetupOption
	if m.ttl > 0 { // so that the error names the store that refuses it
		opts = append(opts, TTL(m.ttl))
	}
	l, err := dialLocker(ctx, u.url, u.opener, opts)
	if err == nil && u.setup.tokenBase > 0 && l.Guarantees().Fencing == FencingNone {
		err = fmt.Errorf("token_base: %w", tooWeak(l.Guarantees(), FencingVolatile))
		_ = l.Close() // it holds nothing
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", urlNames[i], err)
	}
	return l, nil
}

// join returns the Locker of the pair, which owns the sides.
func (m *move) join(sides [2]Locker) (Locker, *both, error) {
	b, err := newBoth(sides[0], sides[1])
	if err != nil {
		return nil, nil, err
	}
	b.owned = []*locker{sides[0].(*locker), sides[1].(*locker)}
	if b.tie && m.urls[0].store > m.urls[1].store { // the same order after the URLs are exchanged
		b.start = 1
	}
	l, err := New(b, m.opts...)
	return l, b, err
}

// permanentFirst joins the errors of the two stores. It leaves out an outage beside an error that
// will not pass, which callers would otherwise retry.
func permanentFirst(errs [2]error) error {
	for i, err := range errs {
		if err != nil && !isOutage(err) && isOutage(errs[1-i]) {
			return err
		}
	}
	return errors.Join(errs[:]...)
}
