package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/feature/benchtable"
	"github.com/interlock-go/lock/internal/feature/private"
)

// noWarnings is for a store whose warnings were logged when it was first opened.
var noWarnings = lock.Logger(slog.New(slog.DiscardHandler))

// store is a target with its two Lockers, or with the reason why it did not open.
type store struct {
	Target

	locker, peer lock.Locker
	err          error
	sameAs       *store // an earlier target with the same URL; this one is then not opened
}

// openTargets opens all stores at once, and closes them so: both take seconds on a dead one. It
// fails if a URL is wrong, or no store opens.
func openTargets(ctx context.Context, targets []Target, open Opener) (all []*store, closeAll func(), err error) {
	var calls sync.WaitGroup
	byURL := map[string]*store{}
	for _, target := range targets {
		s := &store{Target: target, sameAs: byURL[target.URL]}
		all = append(all, s)
		if s.sameAs == nil {
			byURL[target.URL] = s
			calls.Go(func() { s.err = s.open(ctx, open) })
		}
	}
	calls.Wait()
	closeAll = func() {
		for _, s := range all {
			for _, l := range []lock.Locker{s.locker, s.peer} {
				if l != nil {
					calls.Go(func() { _ = l.Close() }) // the report has the store's error
				}
			}
		}
		calls.Wait()
	}
	noneOpen := !slices.ContainsFunc(all, func(s *store) bool { return s.sameAs == nil && s.err == nil })
	for _, s := range all {
		if isFatal := noneOpen || private.IsMisuse(s.err); isFatal && s.sameAs == nil {
			err = errors.Join(err, s.describe(s.err))
		}
	}
	if err != nil {
		closeAll()
		return nil, nil, err
	}
	return all, closeAll, nil
}

func (s *store) open(ctx context.Context, open Opener) (err error) {
	if s.URL, err = private.WithoutParams(s.URL, private.HoldParams()...); err != nil {
		return err
	}
	if s.locker, err = open(ctx, s.URL); err != nil {
		return err
	}
	if s.peer, err = open(ctx, s.URL, noWarnings); err != nil {
		return err
	}
	if benchtable.AlwaysPaysForTokens(s.locker.Guarantees()) {
		return ofPlainLocker(s.addPlainLockers(ctx, open))
	}
	return nil
}

// addPlainLockers makes each Locker a counterLocker. It changes s.URL to that of the locks without
// tokens, since the holder that is killed must have one of them.
func (s *store) addPlainLockers(ctx context.Context, open Opener) (err error) {
	if s.URL, err = private.WithoutParams(s.URL, "fencing", "token_base"); err != nil { // token_base needs tokens
		return err
	}
	for _, l := range []*lock.Locker{&s.locker, &s.peer} {
		plain, err := open(ctx, s.URL, noWarnings)
		if err != nil {
			return err
		}
		*l = &counterLocker{Locker: *l, plain: plain}
	}
	return nil
}

// backend returns the name of the store, or its URL's scheme if it did not open.
func (s *store) backend() string {
	switch {
	case s.sameAs != nil:
		return s.sameAs.backend()
	case s.err == nil:
		return s.locker.Guarantees().Backend
	}
	u, _ := driver.ParseURL(s.URL) // open has checked it
	return u.Scheme
}

// nameBeside returns a name for the report that is not taken.
func (s *store) nameBeside(taken []string) string {
	base := cmp.Or(s.Name, s.backend())
	name := base
	for n := 2; slices.Contains(taken, name); n++ {
		name = fmt.Sprintf("%s-%d", base, n)
	}
	return name
}

// describe puts the target's position before its error.
func (t Target) describe(err error) error {
	if t.Position == "" {
		return err
	}
	return fmt.Errorf("%s: %w", t.Position, err)
}

// ServerOf returns the hosts, the endpoint or the socket in url.
func ServerOf(url string) string {
	u, err := driver.ParseURL(url)
	if err != nil {
		return ""
	}
	if u.Scheme == "unix" && u.Path != "" {
		return "/" + u.Path
	}
	return cmp.Or(u.Str("host", ""), u.Str("endpoint", ""), u.Socket(), strings.Join(u.Hosts, ", "))
}
