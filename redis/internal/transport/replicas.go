package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// This file sends the checks of package replicas in the round trip of a write.

// pausePoll is the time between the attempts of a pause.
const pausePoll = 100 * time.Millisecond

// replication has the settings and the state of the checks.
type replication struct {
	required  int                 // Options.Replicas
	timeout   time.Duration       // Options.ReplicaTimeout
	failsOver bool                // the client finds a new master by itself
	sentinels *replicas.Sentinels // those of a URL, or nil
	unlisted  *replicas.Unlisted  // for a user's client with Sentinels, which go-redis does not show; or nil
	log       *slog.Logger

	masters  sync.Map     // of *replicas.Master, by target.addr
	pausedAt atomic.Int64 // by clock.Mono: when a write last paused, on any master
}

// master returns the state of the master at addr.
func (r *replication) master(addr string) *replicas.Master {
	m, ok := r.masters.Load(addr)
	if !ok {
		m, _ = r.masters.LoadOrStore(addr, replicas.NewMaster(r.log))
	}
	return m.(*replicas.Master)
}

// sendTo sends requests with their checks in the same pipeline, because WAIT covers only the writes
// of its own connection. The error of each request is stored in that request.
func (c *Client) sendTo(ctx context.Context, to target, renewal bool, need Checks, requests []*redisconn.Request) (v Verdict) {
	all := slices.Clip(requests)
	add := func(args ...any) *redisconn.Request {
		all = append(all, redisconn.Check(args...))
		return all[len(all)-1]
	}
	var required *redisconn.Request
	if need.Required {
		required = add("wait", c.replicas.required, c.replicas.timeout.Milliseconds())
	}
	w := checkedWrite{to: to}
	if need.Writes {
		w.master = c.replicas.master(to.addr)
		w.plan = w.master.Plan()
	}
	if w.plan.WaitFor > 0 {
		w.wait = required
		if w.plan.WaitFor > c.replicas.required {
			w.wait = add("wait", w.plan.WaitFor, replicas.WaitTimeout.Milliseconds())
		}
	}
	if w.plan.Info {
		w.info = add("info", "replication")
		if c.replicas.sentinels != nil {
			w.named = c.owned.sentinels.Master()
		}
	}
	to.send(ctx, renewal, all)
	if w.info != nil {
		v.Writes = c.judge(ctx, &w)
	}
	if required != nil {
		v.Required = c.replicas.judgeRequired(required)
	}
	return v
}

// checkedWrite is one attempt of a write, with its checks.
type checkedWrite struct {
	to         target
	master     *replicas.Master
	named      redisconn.Master // by the Sentinels of a URL, before the write
	plan       replicas.Plan
	wait, info *redisconn.Request // wait may be nil
}

// judge returns why w does not count, or nil.
func (c *Client) judge(ctx context.Context, w *checkedWrite) error {
	switch err := w.info.Err(); {
	case lacksReplication(err):
	case redisconn.NotPermitted(err):
		return errNoInfo(false, true, err)
	case err != nil:
		w.master.Failed(&w.plan, redisconn.TimedOut(err))
		return redisconn.Explain(err)
	case c.replicas.sentinels != nil && c.owned.sentinels.Master() != w.named: // either master may have answered
		return replicas.ErrUnconfirmed
	}
	text, _ := w.info.Val().(string)
	found := replicas.ParseInfo(text)
	var confirmed int64
	if w.wait != nil && !found.IsReplica {
		switch err := w.wait.Err(); {
		case refusesWait(found, err):
			return errNoWait(err)
		case redisconn.NotPermitted(err):
			w.master.IgnoreHidden()
		case err != nil:
			return fmt.Errorf("waiting for replicas: %w", redisconn.Explain(err))
		}
		confirmed, _ = w.wait.Val().(int64)
	}
	var ask replicas.Ask
	if c.replicas.failsOver {
		ask = func(ctx context.Context, q replicas.Question) replicas.Answer { return c.ask(ctx, w, q) }
	}
	err := w.master.Judge(ctx, &w.plan, int(confirmed), found, ask)
	if errors.Is(err, replicas.ErrPaused) {
		c.replicas.pausedAt.Store(int64(clock.Mono()))
		c.findMaster(ctx)
	}
	return err
}

// ask is the [replicas.Ask] for the master that has answered w.
func (c *Client) ask(ctx context.Context, w *checkedWrite, q replicas.Question) replicas.Answer {
	switch node, isNode := w.to.client.(*goredis.Client); {
	case c.replicas.sentinels != nil:
		return c.replicas.sentinels.Ask(ctx, q, w.named.Addr)
	case c.replicas.unlisted != nil:
		return c.replicas.unlisted.Ask(ctx, q)
	case c.Cluster && isNode:
		master := w.to.client
		if w.to.pool != nil {
			master = w.to.pool.Client()
		}
		return replicas.AskCluster(ctx, q, master, w.to.addr, func(ctx context.Context, addr string) (string, error) {
			return redisconn.InfoOf(ctx, node.Options(), addr)
		})
	}
	return replicas.Guess(ctx, q)
}

// lacksReplication reports the answer to INFO replication of miniredis, on which teams run unit tests.
func lacksReplication(err error) bool {
	return err != nil && err.Error() == "section (replication) is not supported"
}

// judgeRequired returns an error unless as many replicas have confirmed as Options.Replicas asks for.
func (r *replication) judgeRequired(wait *redisconn.Request) error {
	if wait.Err() != nil {
		return fmt.Errorf("waiting for replicas: %w", redisconn.Explain(wait.Err()))
	}
	if confirmed, _ := wait.Val().(int64); confirmed < int64(r.required) {
		return fmt.Errorf("%w: %d of %d replicas confirmed within %v", driver.ErrUnavailable, confirmed, r.required, r.timeout)
	}
	return nil
}

// RepeatAfter returns when to repeat a request that has failed with err, if at all. checked says that
// it needed [Checks.Writes]. stale allows a repetition after a connection that had broken while idle.
func (c *Client) RepeatAfter(err error, checked, stale bool) (delay time.Duration, repeat bool) {
	if stale && redisconn.WasStale(err) {
		return 0, true
	}
	// The client closes its connections when it learns of the new master, and the old one those that WAIT.
	closed := errors.Is(err, net.ErrClosed) || hangup.Is(err)
	switched := closed && c.replicas.failsOver && checked
	if switched || errors.Is(err, replicas.ErrPaused) {
		return pausePoll, true
	}
	return 0, errors.Is(err, replicas.ErrUnconfirmed)
}

// HasPaused reports whether a write has recently paused, on any master.
func (c *Client) HasPaused() bool {
	at := time.Duration(c.replicas.pausedAt.Load())
	return at != 0 && clock.Mono()-at < IOTimeout
}

// Master returns what is known about the replicas of the master at addr, a result of MasterOf.
func (c *Client) Master(addr string) *replicas.Master { return c.replicas.master(addr) }

// MayFailOver reports whether writes are checked, and the client would find a new master by itself.
func (c *Client) MayFailOver() bool { return c.replicas.failsOver && c.replicas.required >= 0 }
