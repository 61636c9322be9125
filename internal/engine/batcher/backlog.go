package batcher

import (
	"cmp"
	"math"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A name has a level, which limits the size of its batches. It rises when a call with the name
// is slow, so a name that blocks its calls is alone after two of them.
const (
	levelFull    = iota // Traits.Batch claims
	levelReduced        // the square root of that
	levelSingle
	levels
)

// levelLifetime is how long levels are kept after the last slow call. A name may never be sent again.
const levelLifetime = time.Minute

// backlog contains the requests that wait for a call to one server.
type backlog struct {
	size     [levels]int          // the maximum size of a batch
	urgent   [levels]queue        // releases and renewals
	takes    [levels]queue        // acquisitions, which go after them
	renewals [levels]renewalQueue // renewals move from here to urgent, one batch at a time
	turn     int                  // the level of the last batch

	level      map[string]int // the level of each name that is above levelFull
	lastSplit  time.Time
	lastAnswer time.Time
	lastAsked  time.Time // when the call of lastAnswer began
}

func newBacklog(batch int, sameName bool) backlog {
	q := backlog{size: [levels]int{batch, int(math.Ceil(math.Sqrt(float64(batch)))), 1}}
	for level := range levels {
		q.urgent[level].sameName = sameName
		q.takes[level].sameName = sameName
	}
	return q
}

// levelOf returns the level of the request's name. It also sets r.name.
func (q *backlog) levelOf(r *Request) int {
	if q.level != nil && time.Since(q.lastSplit) > levelLifetime {
		q.level = nil
	}
	r.name = r.Claim.Name
	return q.level[r.name]
}

func (q *backlog) push(r *Request) {
	level := q.levelOf(r)
	r.queue = &q.urgent[level]
	if r.Claim.Op == driver.Take {
		r.queue = &q.takes[level]
	}
	r.queue.push(r)
}

func (q *backlog) lenAt(level int) int {
	return q.urgent[level].len + q.takes[level].len + len(q.renewals[level].all)
}

func (q *backlog) len() int {
	return q.lenAt(levelFull) + q.lenAt(levelReduced) + q.lenAt(levelSingle)
}

// nextBatch removes the first requests of one level. The levels take turns. The backlog must
// not be empty. It reuses batch, which has capacity for one request, if that is enough. The result is
// empty if all its renewals were dropped. See renewalQueue.admit for exclusive and delay.
func (q *backlog) nextBatch(batch []*Request, exclusive int, delay func() time.Duration) []*Request {
	q.turn = (q.turn + 1) % levels
	for q.lenAt(q.turn) == 0 {
		q.turn = (q.turn + 1) % levels
	}
	size := q.size[q.turn]
	if renewals := &q.renewals[q.turn]; len(renewals.all) > 0 {
		renewals.admit(&q.urgent[q.turn], size, cmp.Or(exclusive, size), delay())
	}
	if n := min(q.urgent[q.turn].len+q.takes[q.turn].len, size); n > 1 {
		batch = make([]*Request, 0, n)
	}
	batch = q.urgent[q.turn].fill(batch)
	return q.takes[q.turn].fill(batch)
}

// completed resets the level of the names that got an answer, and splits the rest of a call
// that timed out.
func (q *backlog) completed(batch []*Request, began time.Time, timedOut bool) {
	var unanswered []*Request
	answered := false
	for _, r := range batch {
		if r.Claim.State != driver.Unknown {
			answered = true
			delete(q.level, r.name)
		} else if timedOut {
			unanswered = append(unanswered, r)
		}
	}
	if answered {
		q.lastAnswer = time.Now()
		q.lastAsked = began
	}
	q.split(unanswered, began)
}

// split raises the level of the names in a slow call. If the server has answered nothing since
// the call began, it may be down, and smaller batches would only delay the recovery. Then only a few
// calls' worth of names are split, which is enough to find out.
func (q *backlog) split(batch []*Request, began time.Time) {
	if len(batch) < 2 {
		return
	}
	reducedSize := q.size[levelReduced]
	level := levelSingle
	if len(batch) > reducedSize {
		level = levelReduced
	}
	mayBeDown := q.lastAnswer.Before(began)
	if mayBeDown && len(q.level) > reducedSize*q.size[level] {
		return
	}
	q.lastSplit = time.Now()
	if q.level == nil {
		q.level = make(map[string]int)
	}
	for _, r := range batch {
		q.level[r.name] = max(q.level[r.name], level)
	}
}
