package redis

import (
	"sync/atomic"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// claimState is the Data of a claim.
type claimState struct {
	keys         redisconn.Keys
	wakeup       chan struct{}           // gets a value when the waiter should ask again; nil if the claim never queued
	slot         string                  // "#" and the number of a slot that was granted
	granted      int64                   // the time in the member of a reader or slot: see scripts_shared.go
	poller       *redisconn.Poller       // set if the last Take has queued without a subscription
	unanswered   bool                    // a Take had no answer: a copy of it may come late
	written      bool                    // the server has granted a Take that did not count
	confirmedTTL atomic.Int64            // that of the last grant or renewal that counted
	released     atomic.Pointer[release] // set if the replicas may lack its release
	renewed      atomic.Bool             // it was held for so long that the server may have lost its scripts
}

// exchange is one request of a call, with the memory that it points to. It is not part of
// claimState because a held lock does not need it.
type exchange struct {
	redisconn.Request
	value string // of the lock's key
	ttl   redisconn.Life
	words [6]any // of SET
}
