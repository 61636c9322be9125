package redlock

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// store is the [driver.Store] of several servers.
type store struct {
	o        Options
	keyspace redisconn.Keyspace
	counter  lockKeys
	slots    slot.Numbered
	nodes    []*node
	servers  *voters.Group
	clocks   *voters.Clocks // of those servers
	quorum   int
	owned    func() error
	all      []int        // the indexes of all nodes
	waits    atomic.Bool  // there has been a waiter, so there are subscriptions
	taking   atomic.Int64 // requests for locks that are under way
	readOnly bool         // a new connection writes no mark

	foreign redisconn.ForeignTurns

	minorityWait time.Duration // how long a round waits for the rest once a majority has answered

	life          context.Context
	stop          context.CancelFunc
	workers       *tasks.Pool[func()]
	sweepDeadline *sharedDeadline // Contexts for a sweeper's first attempt
}

var (
	_ driver.Waiter      = (*store)(nil)
	_ contract.Pipelined = (*store)(nil)
	_ checkup.Patient    = (*store)(nil)
)

// Traits implements [driver.Store].
func (st *store) Traits() driver.Traits {
	fencing := driver.FencingNone
	if st.o.Counter {
		fencing = driver.FencingVolatile
	}
	var survives driver.Faults
	if len(st.nodes) > st.quorum {
		survives = driver.FaultServer | driver.FaultPartition
	}
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend: "redlock", Fencing: fencing, Ends: driver.EndsClock,
		MinTTL: minTTL, MaxTTL: st.o.MaxTTL, Extend: true, Shared: true, Slots: true, NumberedSlots: true, Records: true, Detach: true,
		Survives: survives,
	}, Slack: 2 * time.Millisecond, Batch: maxBatch, Calls: 4, Prompt: true, SameName: true}
}

// MaxCalls lets calls to distant servers overlap, each on connections of its own. Two of a pool are
// left for renewals and for a request that still hangs.
func (st *store) MaxCalls(string) int {
	calls := 16
	for _, n := range st.nodes {
		calls = min(calls, n.Client.PoolSize()-2)
	}
	return calls
}

// Do implements [driver.Store].
func (st *store) Do(ctx context.Context, claims []*driver.Claim) {
	if st.slots.Do(ctx, st, claims) {
		return
	}
	var takes, frees, renews []*driver.Claim
	for _, c := range claims {
		switch {
		case c.Op == driver.Take:
			if err := st.keyspace.CheckName(c.Name); err != nil {
				c.Answer = driver.Answer{State: driver.Gone, Err: err}
				continue
			}
			takes = append(takes, c)
		case c.Op == driver.Free && c.Keep == 0:
			frees = append(frees, c)
		default:
			renews = append(renews, c)
		}
	}
	var others sync.WaitGroup
	do := func(op func(context.Context, []*driver.Claim), part []*driver.Claim) {
		if len(part) == len(claims) {
			op(ctx, part)
		} else if len(part) > 0 {
			others.Go(func() { op(ctx, part) })
		}
	}
	do(st.acquire, takes)
	do(st.release, frees)
	do(st.renew, renews)
	others.Wait()
}

// Checkup implements [checkup.Patient].
func (st *store) Checkup(ctx context.Context) ([]checkup.Finding, error) {
	return st.servers.Checkup(ctx)
}

// closeTimeout is how long Close waits for servers that hang.
const closeTimeout = 500 * time.Millisecond

// Close implements [driver.Store]. It completes the pending releases on the servers that answer.
// On the other servers, the locks expire.
func (st *store) Close() error {
	defer time.AfterFunc(closeTimeout, st.stop).Stop()
	for st.taking.Load() > 0 && st.life.Err() == nil { // a slower server may yet grant what was released
		time.Sleep(time.Millisecond)
	}
	errs := make([]error, len(st.nodes)+1)
	var all sync.WaitGroup
	for i, n := range st.nodes {
		all.Go(func() { errs[i] = n.close() })
	}
	all.Wait()
	st.stop()
	if st.owned != nil {
		errs[len(st.nodes)] = st.owned()
	}
	return errors.Join(errs...)
}
