package mysql

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/internal/storekit/label"
)

// The server does not show since when a connection has held a lock. So a lock that lasts for
// [label.StampAfter] gets a [label.Stamp], as a named lock for each hexadecimal digit. keepAliveLoop
// sends it, so no claim waits for that.

const (
	stampDigits = 8
	// maxStamps limits the stamps of a session, and those that Inspect reads. See maxPromptLabelLocks.
	maxStamps = 64
)

// stampDigit returns the name of the lock for a digit of a stamp, up to the connection's id. The
// lowest digit has position 0.
func stampDigit(name string, position int, value label.Stamp) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("interlock-stamp/%x/%d%x/", sum[:10], position, value)
}

// stampOldLocks adds the stamps that are due to the changes of labels.
func (s *session) stampOldLocks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := maxStamps
	for _, h := range s.locks {
		if h.stamped {
			room--
		}
	}
	for name, h := range s.locks {
		if room > 0 && !h.stamped && h.heldFor() >= label.StampAfter {
			room--
			h.stamped = true
			s.changeStamp("GET_LOCK(%s, 0)", name, h)
		}
	}
}

// heldFor returns how long the claim has had its lock, or 0. s.mu is held.
func (h *claimState) heldFor() time.Duration {
	if h.grantedAt.IsZero() {
		return 0
	}
	return time.Since(h.grantedAt)
}

// changeStamp is changeLabel for a stamp. s.mu is held.
func (s *session) changeStamp(call, name string, h *claimState) {
	stamp := label.StampOf(h.grantedAt)
	for position := range stampDigits {
		s.changeLabelLock(call, stampDigit(name, position, stamp>>(4*position)&15))
	}
}

// readHeldFor returns how long a connection has had the named lock, or 0 unless it shows exactly
// one value for each digit.
func (c *conn) readHeldFor(ctx context.Context, name string, connection int64) (time.Duration, error) {
	var names []string
	for position := range stampDigits {
		for value := range label.Stamp(16) {
			names = append(names, stampDigit(name, position, value)+strconv.FormatInt(connection, 10))
		}
	}
	holders, err := c.holdersOf(ctx, names...)
	if err != nil {
		return 0, err
	}
	var stamp label.Stamp
	for position := range stampDigits {
		values := holders[16*position:][:16]
		value := slices.Index(values, connection)
		if value < 0 || slices.Contains(values[value+1:], connection) {
			return 0, nil
		}
		stamp |= label.Stamp(value) << (4 * position)
	}
	return stamp.HeldFor(), nil
}
