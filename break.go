package lock

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// freeInterval is the pause between two attempts to free a broken lock whose ticket is in use.
const freeInterval = time.Second

// freeWhenUnused repeats freeRevoked until the detachable lock e is gone, or l is closed. The
// process that uses its ticket may be dead, or may detach it without noticing the Break.
//
// Revoking the resume lock would be faster, but its holder would free it before the work has ended.
func (l *locker) freeWhenUnused(e Entry) {
	if _, running := l.freeing.LoadOrStore(e.ID, nil); running {
		return
	}
	defer l.freeing.Delete(e.ID)
	for {
		l.sleep(l.open, freeInterval)
		switch err := l.freeIfUnused(e); {
		case l.isClosing() || errors.Is(err, driver.ErrTaken):
			return
		case err != nil && !errors.Is(err, ErrUnavailable):
			l.tell(slog.LevelWarn, "broken lock not freed", "name", e.Name, "err", err)
			return
		}
	}
}

// freeIfUnused is one attempt of freeWhenUnused. It returns driver.ErrTaken if e is gone already.
func (l *locker) freeIfUnused(e Entry) error {
	all, err := Inspect(l.open, l, e.Name)
	i := slices.IndexFunc(all, func(o Entry) bool { return o.ID == e.ID })
	switch {
	case err != nil:
		return err
	case i < 0:
		return driver.ErrTaken
	case !all[i].Lost: // a server has missed or lost the revocation
		if err := l.aside(l.open, func(ctx context.Context) error { return l.detacher.Revoke(ctx, e) }); err != nil {
			return err
		}
	}
	return l.freeRevoked(l.open, e)
}
