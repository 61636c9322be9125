package lease

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/hangup"
)

// lateRead is the least time after which a read makes a [ConnChecker] check its connections.
const lateRead = time.Second

// ConnChecker is a [Backend] whose client notices neither a closed connection nor a dead one before a
// request fails. Its reads are repeated once in these cases.
type ConnChecker interface {
	// CheckConns reports that a read is late. It does not wait. Requests on dead connections fail
	// as soon as a new one works.
	CheckConns()
}

// snapshotsOnLiveConn is snapshots, with the rule of [ConnChecker]. Only the Peek of a [Peeker] can
// be late: its Read also waits for other servers.
func (s *Store) snapshotsOnLiveConn(ctx context.Context, updates []*update, peek bool) ([]Snapshot, error) {
	checker, ok := s.backend.(ConnChecker)
	if !ok {
		return s.snapshots(ctx, updates, peek)
	}
	late := time.AfterFunc(max(lateRead, 2*s.roundTrip()), func() {
		if peek || s.peeker == nil {
			checker.CheckConns()
		}
	})
	snapshots, err := s.snapshots(ctx, updates, peek)
	wasLate := !late.Stop()
	mayRepeat := errors.Is(err, driver.ErrUnavailable) && ctx.Err() == nil
	if !mayRepeat || !wasLate && !hangup.Is(err) {
		return snapshots, err
	}
	// The first goes alone, since the others may be able to share its new connection.
	select {
	case s.repeating <- struct{}{}:
		defer func() { <-s.repeating }()
	default:
		select {
		case s.repeating <- struct{}{}:
			<-s.repeating
		case <-ctx.Done():
			return nil, err
		}
	}
	return s.snapshots(ctx, updates, peek)
}
