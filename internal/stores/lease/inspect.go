package lease

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

// Inspect implements [driver.Inspector].
func (s *Store) Inspect(ctx context.Context, name string) (all []driver.Entry, err error) {
	err = s.withRecord(ctx, name, func(e *edit) {
		all = append(e.holderEntries(name), e.waiterEntries(name)...)
	})
	return all, err
}

// List implements [driver.Inspector].
func (s *Store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		lister, ok := s.backend.(Lister)
		if !ok {
			yield(driver.Entry{}, fmt.Errorf("%w: %s cannot list locks", driver.ErrUnsupported, s.config.Traits.Backend))
			return
		}
		keyPrefix := Key(s.config.Prefix, prefix)
		list := func(ctx context.Context) iter.Seq2[Snapshot, error] {
			return lister.List(ctx, s.config.StoredPrefix(keyPrefix))
		}
		for snapshot, err := range s.shield(ctx, list) {
			if err != nil {
				yield(driver.Entry{}, err)
				return
			}
			record, err := Decode(snapshot.Data)
			key := cmp.Or(record.Key, snapshot.Key)
			name, ok := nameOf(key)
			if !ok || !strings.HasPrefix(key, keyPrefix) {
				continue
			}
			if err != nil {
				yield(driver.Entry{}, fmt.Errorf("%q: %w", name, err))
				return
			}
			e := s.newEdit(&view{Record: record, now: snapshot.Now}, driver.Instant{})
			entries := e.holderEntries(name)
			if contract.WantsWaiters(ctx) {
				entries = append(entries, e.waiterEntries(name)...)
			}
			for _, entry := range entries {
				if !yield(entry, nil) {
					return
				}
			}
		}
	}
}

// Revoke implements [driver.Inspector].
func (s *Store) Revoke(ctx context.Context, holder driver.Entry) error {
	var missing error
	err := s.withRecord(ctx, holder.Name, func(e *edit) {
		switch i := indexOf(e.Holders, holder.ID); {
		case i < 0:
			missing = driver.ErrTaken
		case e.Holders[i].Released: // no work runs under it
			e.Holders, e.changed = slices.Delete(e.Holders, i, i+1), true
		default:
			e.Holders[i].Revoked, e.changed = true, true
		}
	})
	return cmp.Or(err, missing)
}

// withRecord calls apply with a lock's record, and writes it if apply marks it as changed.
func (s *Store) withRecord(ctx context.Context, name string, apply func(*edit)) error {
	u := &update{key: Key(s.config.Prefix, name), hasUserContext: true, decode: Decode, apply: func(u *update) { apply(u.edit) }}
	s.commit(ctx, []*update{u})
	return u.err
}

func (e *edit) holderEntries(name string) []driver.Entry {
	var all []driver.Entry
	for i := range e.Holders {
		h := &e.Holders[i]
		all = append(all, driver.Entry{
			Name: name, ID: h.ID, Owner: h.owner(), Token: h.Token,
			Left: h.left(e.earliest), HeldFor: h.heldFor(e.earliest), Lost: h.Revoked,
		})
	}
	return all
}

func (e *edit) waiterEntries(name string) []driver.Entry {
	var all []driver.Entry
	for i := range e.Waiters {
		all = append(all, driver.Entry{Name: name, ID: e.Waiters[i].ID, Owner: e.Waiters[i].owner(), Waits: true})
	}
	return all
}
