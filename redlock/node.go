package redlock

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// node is one server.
type node struct {
	*voters.Server
	st            *store
	i             int    // its index in store.nodes
	mark          string // the key of the server's mark
	channels      string
	sub           *redisconn.Subscription
	sweeper       *sweeper
	cannotPublish atomic.Bool // the user may not publish there, so waiters poll
}

func (st *store) newNode(i int) *node {
	prefix := st.keyspace.Internal()
	n := &node{Server: st.servers.Servers[i], st: st, i: i, mark: prefix + markKey, channels: prefix + channelPrefix}
	n.sweeper = newSweeper(n)
	n.sub = redisconn.NewSubscription(n.Client, n.channels, true, nil)
	return n
}

// operation is what a server is asked for one claim: see scripts.go. All servers get the same
// pointers, which go-redis takes without a copy.
type operation struct {
	op    any
	keys  *lockKeys
	entry *string
	n     *int64
}

// conditions say when a server may grant locks. Its mark must equal mark, unless that is "", and its
// clock must not be past latest, in ms.
type conditions struct {
	mark    string
	latest  int64
	sent    driver.Instant // zero if the request was not written
	written func()         // sets latest and sent; nil if latest is fixed
}

// MarshalBinary returns latest. go-redis calls it as it writes the request, so the time to
// connect does not count.
func (t *conditions) MarshalBinary() ([]byte, error) {
	if t.written != nil {
		t.written()
	}
	return strconv.AppendInt(nil, t.latest, 10), nil
}

func (t *conditions) String() string { return "<deadline>" } // for a hook that logs

// noGrants allows no locks to be taken. It is for all other operations.
var noGrants = new(conditions)

// pastDeadline allows no locks to be taken either, but makes the server read its clock.
var pastDeadline = &conditions{latest: 1}

// exec sends operations, and returns the answer to each, and the server's time, which may be 0
// with noGrants.
func (n *node) exec(ctx context.Context, t *conditions, operations []operation) (answers []any, clock time.Duration, err error) {
	var room [16]any
	args := append(room[:0], &n.mark)
	for _, e := range operations {
		args = append(args, &e.keys.lock)
	}
	args = append(args, &t.mark, t, &n.channels, &n.sub.Name)
	for _, e := range operations {
		args = append(args, e.op, e.entry, e.n, &e.keys.base)
	}
	r := lockScript.Run(1+len(operations), args...)
	r.Repeatable = t.written != nil // in the next round
	n.Client.Send(ctx, &r, len(operations) > 0 && operations[0].op == opRenew)
	if r.Err() != nil {
		return nil, 0, redisconn.OutOfTime(ctx, r.Err())
	}
	switch reply := r.Val().(type) {
	case []any:
		answers = reply
	case int64:
		answers = slices.Repeat([]any{int64(1)}, 1+len(operations))
		answers[0] = r.Val()
	}
	if len(answers) != 1+len(operations) {
		return nil, 0, fmt.Errorf("%w: unexpected reply %v", driver.ErrUnsupported, r.Val())
	}
	us, _ := answers[0].(int64)
	clock = time.Duration(us) * time.Microsecond
	if t.written != nil {
		n.Quarantine.ObserveClock(voters.Sample{Sent: t.sent, Got: driver.Now(), Clock: clock})
	}
	return answers[1:], clock, nil
}

// execTimed sends a request for locks. It waits for a connection until wanted is done, and then up to
// NodeTimeout for the reply. The request carries that deadline, after which the server grants nothing.
func (n *node) execTimed(wanted context.Context, t *conditions, operations []operation) ([]any, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(wanted))
	defer cancel()
	timeout := n.st.o.NodeTimeout
	stop := context.AfterFunc(wanted, cancel)
	t.written = func() {
		stop()
		stop = time.AfterFunc(timeout, cancel).Stop
		t.sent = driver.Now()
		t.latest = n.Quarantine.After(t.sent, timeout+voters.ClockSlack)
	}
	answers, _, err := n.exec(ctx, t, operations)
	stop()
	switch {
	case err != nil && t.sent.IsZero():
		err = &notExecutedError{err}
	case err != nil && ctx.Err() != nil:
		err = fmt.Errorf("no reply within node_timeout (%v)", timeout)
	}
	return answers, err
}

func (n *node) close() error {
	n.sweeper.close()
	n.sub.Close()
	return n.Client.Close()
}
