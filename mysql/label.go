package mysql

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/bits"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/label"
)

// A leader's connection shows its [label] as a named lock for each bit that is set. Without further
// rights a user can neither list locks nor see anything else of another user's connection, but
// can ask who has a lock of a given name.

// On MariaDB a GET_LOCK takes longer the more locks its connection has: 16,000 take about ten seconds
// in all. So only a session's first labels are sent before their claims are answered. keepAliveLoop
// sends the others in small statements, between those of the claims.
const (
	maxPromptLabelLocks  = 1 << 12
	maxMariaDBLabelLocks = 1 << 14
	maxLabelChanges      = 1 << 17 // terms may change faster than their labels
	labelBatch           = 64
)

// labelBit returns the name of the lock for a bit of a label, up to the connection's id. The id
// keeps a leader's bits apart from those that the one before has not released yet.
func labelBit(name string, bit int) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("interlock-label/%x/%d/", sum[:10], bit)
}

// publishLabel shows the label of a granted claim, if there is room. Each renewal tries again. s.mu is held.
func (s *session) publishLabel(name string, h *claimState) {
	if h.published || h.label == nil {
		return
	}
	total := s.labelLocks + countBits(h.label)
	if s.conn.mariaDB && total > maxMariaDBLabelLocks || len(s.labelChanges) > maxLabelChanges {
		return
	}
	h.published, s.labelLocks = true, total
	s.changeLabel("GET_LOCK(%s, 0)", name, h.label)
}

var _ contract.LabelReporter = (*session)(nil)

// IsLabelMissing implements [contract.LabelReporter].
func (s *session) IsLabelMissing(c *driver.Claim) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.locks[lockName(s.prefix, c.Name)]
	held := h != nil && h.id == c.ID
	return c.Publish && held && !h.published
}

// withdrawLabel undoes publishLabel and stampOldLocks. s.mu is held.
func (s *session) withdrawLabel(name string, h *claimState) {
	if h.stamped {
		s.changeStamp("RELEASE_LOCK(%s)", name, h)
	}
	if h.published {
		s.labelLocks -= countBits(h.label)
		s.changeLabel("RELEASE_LOCK(%s)", name, h.label)
	}
}

func countBits(encoded []byte) (n int) {
	for _, b := range encoded {
		n += bits.OnesCount8(b)
	}
	return n
}

// changeLabel adds calls, such as "RELEASE_LOCK(%s)", for the bits of a label to those that
// sendLabelChanges makes. s.mu is held.
func (s *session) changeLabel(call, name string, encoded []byte) {
	for bit := range 8 * len(encoded) {
		if encoded[bit/8]&(0x80>>(bit%8)) != 0 {
			s.changeLabelLock(call, labelBit(name, bit))
		}
	}
}

// changeLabelLock adds a call for the lock whose name is head and the connection's id. s.mu is held.
func (s *session) changeLabelLock(call, head string) {
	s.labelChanges = append(s.labelChanges, fmt.Sprintf(call, "CONCAT('"+head+"', CONNECTION_ID())"))
}

// sendLabelChanges follows the statement that took or released the leaders' locks. The caller
// has the turn.
func (s *session) sendLabelChanges() {
	s.mu.Lock()
	limit := len(s.labelChanges)
	if max(limit, s.labelLocks) > maxPromptLabelLocks {
		limit = 0
	}
	s.mu.Unlock()
	s.sendLabelBatch(limit)
}

// sendLabelBatch makes up to limit calls, and leaves the rest to keepAliveLoop. The caller has the turn.
func (s *session) sendLabelBatch(limit int) {
	s.mu.Lock()
	calls := s.labelChanges
	s.labelChanges = nil
	if len(calls) > limit {
		calls, s.labelChanges = calls[:limit], calls[limit:]
		s.wakeKeepAlive()
	}
	s.mu.Unlock()
	if len(calls) == 0 {
		return
	}
	// One column, since their number is limited.
	if _, _, err := s.query("LENGTH(CONCAT_WS('', " + strings.Join(calls, ", ") + "))"); err != nil {
		s.retire() // stale bits end with the connection
	}
}

// readLabel completes the entry of the connection that has the named lock, if it shows a label.
func (c *conn) readLabel(ctx context.Context, name string, connection int64, e *driver.Entry) error {
	read := func(n int) ([]byte, error) {
		names := make([]string, 8*n)
		for bit := range names {
			names[bit] = labelBit(name, bit) + strconv.FormatInt(connection, 10)
		}
		holders, err := c.holdersOf(ctx, names...)
		encoded := make([]byte, n)
		for bit, holder := range holders {
			if holder == connection {
				encoded[bit/8] |= 0x80 >> (bit % 8)
			}
		}
		return encoded, err
	}
	encoded, err := read(label.HeaderLen)
	if err == nil && label.Len(encoded) > 0 {
		encoded, err = read(label.Len(encoded))
	}
	label.Decode(name, encoded, e)
	return err
}
