package redisconn

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/clock"
)

const (
	// LookEvery is the longest pause between two requests of a waiter. So a live waiter
	// gets a free lock within that time, even if others have died, stopped or left, or a
	// message was lost.
	LookEvery = time.Second
	// QueueLife is how long a waiter stays queued without a request.
	QueueLife = 3 * LookEvery
)

// LookAgain returns how long a waiter waits for a message before it asks by itself: until
// the holder's time is over, but at most LookEvery. The waiters then ask one after the
// other, within half a second. left is the holder's time left, or 0 if it has no end; rank
// is how many wait before this one.
func LookAgain(left time.Duration, rank int64) time.Duration {
	again := LookEvery - backoff.Jitter(LookEvery/5)
	if left <= 0 { // the key has no end, so somebody else has written it
		return again
	}
	return min(again, left+time.Millisecond+min(time.Duration(rank)*5*time.Millisecond, 500*time.Millisecond)+backoff.Jitter(3*time.Millisecond))
}

// LookOften is the longest pause of a waiter that gets no messages.
func LookOften(left time.Duration) time.Duration {
	often := 40*time.Millisecond + backoff.Jitter(60*time.Millisecond)
	if left <= 0 {
		return often
	}
	return min(often, left+time.Millisecond)
}

const (
	// idleShare is n if a waiter that polls asks again after 1/n of the time for which it has seen the holder.
	idleShare = 16
	minPeriod = time.Millisecond
	// rankPeriod is added for each waiter ahead, so that many processes poll little more than one.
	rankPeriod = 5 * time.Millisecond
)

// Poller times the requests of one waiter that gets no messages. Only one goroutine of a Locker asks
// for a name, so a fixed pause would limit the name's grants, however short the holds are. The zero
// value is ready.
type Poller struct {
	holder string
	since  driver.Instant // when holder was first seen
}

// Pause returns the time until the next request. The last one has found holder in the lock's key.
// See LookAgain for left and rank.
func (p *Poller) Pause(c *driver.Claim, holder string, left time.Duration, rank int64) time.Duration {
	if p.holder != holder || p.since.IsZero() {
		p.holder = holder
		p.since = c.Sent
	}
	period := max(c.Sent.Sub(p.since)/idleShare, minPeriod) + time.Duration(rank)*rankPeriod
	const atOnce = time.Nanosecond // 0 would stand for no limit
	return min(max(c.Sent.Add(period).Left(driver.Now()), atOnce), LookOften(left))
}

const (
	// foreignPatience is how long redsync waits by default. If no caller of another library has had the
	// lock for longer, none can have waited all that time, and they get only firstTurn.
	foreignPatience = 5 * time.Second
	firstTurn       = time.Second
	// maxBacklog is the wait behind other callers from which a caller yields to nobody. Those of other
	// libraries all poll, so they too ask more often when they fall behind.
	maxBacklog = 500 * time.Millisecond
)

// ForeignTurns shares raw keys with other libraries, which poll far less often than a Poller, and
// would starve beside it. Their waiters leave no trace, but now and then one finds the lock free. A
// Locker that sees such a holder polls as slowly as they do, for as long as it had polled quickly.
//
// It has the end of the last such turn, by clock.Mono, at the hash of the name. The zero value is ready.
type ForeignTurns [256]atomic.Int64

var turnSeed = maphash.MakeSeed()

// Yield returns the least pause of a waiter that has found holder in its raw key. See LookAgain for left.
func (t *ForeignTurns) Yield(c *driver.Claim, holder string, left time.Duration) time.Duration {
	bucket := &t[maphash.String(turnSeed, c.Name)%uint64(len(t))]
	now := clock.Mono()
	end := time.Duration(bucket.Load())
	if end <= now && !ownValue.MatchString(holder) {
		turn := now - end
		if turn > foreignPatience {
			turn = firstTurn
		}
		end = now + turn
		bucket.Store(int64(end))
	}
	if end <= now || c.Waited >= maxBacklog {
		return 0
	}
	return min(end-now, LookOften(left))
}
