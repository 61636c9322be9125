package zookeeper

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

const (
	// releaseMark begins the data of a lock that only MinHold keeps. The remaining time
	// follows in place of the TTL.
	releaseMark = "+"
	// releaseWrites is how often the mark is written. The resulting version can be mistaken
	// neither for waitingVersion nor for the two writes of Revoke.
	releaseWrites = 3
)

func isReleased(data string) bool { return strings.HasPrefix(data, releaseMark) }

// keep answers a Free with Keep: it marks the node as released, and renews the session.
func (cs *claimState) keep(ctx context.Context, c *driver.Claim) {
	cs.s.keepUntil(cs, driver.Now().Add(c.Keep))
	if err := cs.markReleased(ctx, max(c.Keep, c.MinHoldLeft)); err != nil && !cs.s.Expired() {
		c.Err = zkclient.Classify(err, cs.node)
		return
	}
	if cs.s.confirm(ctx, []*driver.Claim{c}); c.State == driver.Gone { // perhaps only for its holder, after Break
		c.State, c.Err = cs.free(ctx)
		return
	}
	c.Left = max(cs.s.ttl-clock.Drift(cs.s.ttl)-cs.s.age(), time.Millisecond)
}

func (cs *claimState) markReleased(ctx context.Context, keep time.Duration) error {
	if cs.released {
		return nil
	}
	data := releaseMark + strconv.FormatInt(keep.Milliseconds(), 10) + strings.TrimLeft(cs.data, "0123456789")
	ops := slices.Repeat([]op{write(cs.node, data, anyVersion)}, releaseWrites)
	ops[0] = write(cs.node, data, cs.turn.version)
	_, err := cs.s.Multi(ctx, ops...)
	// confirm finds out whether the node is gone, revoked, or marked by an earlier attempt.
	if err != nil && !errors.Is(err, zk.ErrBadVersion) && !errors.Is(err, zk.ErrNoNode) {
		return err
	}
	cs.released = true
	return nil
}

// keepUntil records when the MinHold of a released lock ends.
func (s *session) keepUntil(cs *claimState, until driver.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.locks[cs]; ok {
		s.locks[cs] = until
	}
}

// neededFor returns how long the session's locks must last without another renewal.
func (s *session) neededFor() (longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, until := range s.locks {
		if until.IsZero() {
			return s.ttl
		}
		longest = max(longest, until.Left(driver.Now()))
	}
	return longest + clock.Drift(longest) + slack
}
