// Package batcher sends claims to a store, with few calls at a time. Callers that have to wait
// share the next call, so many callers cost the store and the network as little as a few.
//
// A slow server or a slow name does not delay the others. Each server has its own queues and limits
// (lane.go), and the names of a slow call are sent in smaller batches next time (backlog.go).
// Renewals that have to wait go in the order of their deadlines (renewals.go).
package batcher

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/internal/contract"
)

// ErrStuck says that a call did not return after its timeout.
var ErrStuck = fmt.Errorf("%w: client call did not return after its timeout", driver.ErrUnavailable)

// Batcher sends claims to one store. Its methods may be called from many goroutines at once.
type Batcher struct {
	common  *lane            // for names without a known server
	sharded contract.Sharded // nil unless the store implements it
	newLane func() *lane
	lanes   sync.Map // *lane by the key of its server

	multiStep     contract.MultiStep // nil unless the store implements it
	multiStepLane *lane
}

// Request is one claim on its way to the store and back.
type Request struct {
	Claim   driver.Claim
	Timeout time.Duration       // how long its call may last. A batch uses the longest of its timeouts
	OnDone  func(*driver.Claim) // for Send: called once, with Claim and its Answer. It must not block. See watch for calls that are stuck
	Owner   any                 // for Do: passed to orphan if the caller has left
	Values  ctxvalues.Source    // the Context values of a call with only this claim. Do attaches its ctx

	abandoned        bool       // the caller no longer waits; guarded by lane.mu
	queued           bool       // it waits for a call; guarded by lane.mu, as are the links
	queue            *queue     // where it waits
	name             string     // a copy of Claim.Name, since only the store may read Claim during a call
	next, nextOfName *Request   // see queue
	done             chan error // nil for Send
	firstInline      inlineCall // memory for DoInline, which is usually called once
}

// Limit bounds the calls in flight to one server.
type Limit struct {
	Calls    int // the maximum number of calls that are not slow
	WithSlow int // the total number of calls up to which slow calls are replaced

	exclusive int // the maximum number of renewals of exclusive locks in one call; 0 for a full batch
}

// New returns a Batcher. It works until life ends. See Do for orphan.
func New(life context.Context, store driver.Store, t driver.Traits, limit Limit, orphan func(owner any)) *Batcher {
	b := &Batcher{newLane: func() *lane { return newLane(life, store, t, limit, orphan) }}
	b.common = b.newLane()
	b.sharded, _ = store.(contract.Sharded)
	if m, ok := store.(contract.MultiStep); ok {
		b.multiStep = m
		b.multiStepLane = b.newLane()
	}
	return b
}

// Send queues requests for the next calls, and does not wait.
func (b *Batcher) Send(requests ...*Request) {
	if len(requests) == 1 {
		b.laneOf(requests[0]).send(requests...)
		return
	}
	if b.sharded == nil && b.multiStep == nil {
		b.common.send(requests...)
		return
	}
	byLane := make(map[*lane][]*Request)
	for _, r := range requests {
		l := b.laneOf(r)
		byLane[l] = append(byLane[l], r)
	}
	for l, own := range byLane {
		l.send(own...)
	}
}

// Do sends a claim and waits for the answer. It returns an error if ctx or quit ends first,
// or the call is stuck. The caller must not use r any more then: orphan is called with its
// Owner when the store is done with the claim.
func (b *Batcher) Do(ctx, quit context.Context, r *Request) error {
	return b.laneOf(r).do(ctx, quit, r)
}

// DoInline makes a call for one claim on the caller's goroutine. It returns when ctx or quit
// ends. It returns false, and sends nothing, if the store does not allow such calls, or
// there are too many now: then the claim must go through Send.
func (b *Batcher) DoInline(ctx, quit context.Context, r *Request) bool {
	return b.laneOf(r).doInline(ctx, quit, r)
}

func (b *Batcher) laneOf(r *Request) *lane {
	if b.multiStep != nil && b.multiStep.IsMultiStep(&r.Claim) {
		return b.multiStepLane
	}
	if b.sharded == nil {
		return b.common
	}
	server := b.sharded.ServerOf(r.Claim.Name)
	if server == "" {
		return b.common
	}
	l, ok := b.lanes.Load(server)
	if !ok {
		added := b.newLane()
		added.server = server
		l, _ = b.lanes.LoadOrStore(server, added)
	}
	return l.(*lane)
}
