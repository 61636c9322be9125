package lease

import (
	"context"
	"fmt"
	"slices"

	"github.com/interlock-go/lock/driver"
)

// Watch implements [driver.Watcher] if the backend is a [Watcher]. It leaves out the writes that
// change no holder, such as renewals.
func (s *Store) Watch(ctx context.Context, name string, changed func()) error {
	if s.watcher == nil {
		return fmt.Errorf("%w: %s cannot watch locks", driver.ErrUnsupported, s.config.Traits.Backend)
	}
	var last *Record // nil if the holders are not known
	for data, err := range s.watcher.Watch(ctx, s.config.storedKey(Key(s.config.Prefix, name)), "") {
		if err != nil && ctx.Err() == nil {
			return err
		} else if err != nil {
			break
		}
		r, err := Decode(data)
		if err != nil || last == nil || !slices.EqualFunc(last.Holders, r.Holders, isSameHolder) {
			changed()
		}
		if last = &r; err != nil {
			last = nil
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w: the watch has ended", driver.ErrUnavailable)
}

func isSameHolder(a, b Entry) bool {
	return a.ID == b.ID && a.Revoked == b.Revoked && a.Released == b.Released
}
