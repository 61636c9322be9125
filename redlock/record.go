package redlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// Each operation on a record reads all servers, takes the greatest record, and writes its result
// to those that lack it. A removal is a record too, without a time and of the next generation. So
// records only grow, and neither a server that was away nor a late write can undo a removal.
//
// A majority is enough to answer, but the others are waited for: after a restart, the only copy
// that is left may be on the slowest server.

var _ driver.Recorder = (*store)(nil)

// ReadRecord implements [driver.Recorder]. It copies the record to servers that lack it.
func (st *store) ReadRecord(ctx context.Context, name string) (int64, error) {
	if err := st.keyspace.CheckName(name); err != nil {
		return 0, err
	}
	r := st.readReplicas(ctx, name, false)
	if err := r.check(); err != nil {
		return 0, err
	}
	_ = r.write(ctx, r.latest) // the user may be allowed only to read
	return r.latest.Scheduled, nil
}

// RaiseRecord implements [driver.Recorder].
func (st *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	if err := st.keyspace.CheckName(name); err != nil {
		return err
	}
	r := st.readReplicas(ctx, name, false)
	// The job has run, so write even if a removal may have been missed.
	return cmp.Or(r.check(), r.write(ctx, redisconn.Record{Generation: r.latest.Generation, Scheduled: max(r.latest.Scheduled, millis)}))
}

// RemoveRecord implements [driver.Recorder].
func (st *store) RemoveRecord(ctx context.Context, name string) error {
	if err := st.keyspace.CheckName(name); err != nil {
		return err
	}
	r := st.readReplicas(ctx, name, true)
	if err := r.check(); err != nil {
		return err
	}
	removed := redisconn.Record{Generation: r.latest.Generation}
	if slices.ContainsFunc(r.replicas, func(c recordReplica) bool { return c.err != nil || c.malformed || c.Scheduled > 0 }) {
		removed.Generation++
	}
	return r.write(ctx, removed)
}

// recordReplicas is what the servers have of one record.
type recordReplicas struct {
	st       *store
	keys     redisconn.Keys
	replicas []recordReplica // by server
	latest   redisconn.Record
}

type recordReplica struct {
	redisconn.Record
	err       error // why the server does not count
	doubt     error // why it may have lost the record just now
	malformed bool
}

// readReplicas reads a record from all servers. One that has other data in its place counts only
// for a removal.
func (st *store) readReplicas(ctx context.Context, name string, removal bool) *recordReplicas {
	r := &recordReplicas{st: st, keys: st.keyspace.Keys(name)}
	replicas, errs := st.gather(ctx, func(ctx context.Context, n *node) (c recordReplica, err error) {
		read := r.keys.ReadRecord()
		mark := redisconn.Command("get", n.mark)
		redisconn.Send(ctx, n.Client, &read, &mark)
		c.Record, err = redisconn.ParseRecord(&read)
		if c.malformed = removal && errors.Is(err, redisconn.ErrMalformedRecord); c.malformed {
			err = nil
		}
		var known string
		if known, c.doubt = n.Quarantine.Vote(); c.doubt == nil && st.o.Quarantine == On && mark.Val() != known {
			c.doubt = fmt.Errorf("%w: server was restarted or flushed", driver.ErrUnavailable)
		}
		return c, err
	})
	for i := range replicas {
		if replicas[i].err = errs[i]; errs[i] == nil && replicas[i].Compare(r.latest) > 0 {
			r.latest = replicas[i].Record
		}
	}
	r.replicas = replicas
	return r
}

// check returns an error if the servers that did not answer may have a later record. As for a
// lock, a server in quarantine has no vote.
func (r *recordReplicas) check() error {
	var voters uint64
	var failed, doubts []error
	for i, c := range r.replicas {
		switch n := r.st.nodes[i]; {
		case c.err != nil:
			failed = append(failed, n.Classify(c.err))
		case c.doubt != nil:
			doubts = append(doubts, n.Classify(c.doubt))
		default:
			voters |= 1 << i
		}
	}
	if failed == nil || r.st.votes(voters) >= r.st.quorum {
		return nil
	}
	if len(failed) <= len(r.replicas)-r.st.quorum { // else the end of a quarantine would not help
		failed = append(failed, doubts...)
	}
	return r.st.quorumError(fmt.Sprintf("%d of %d servers can vouch for the record, %d are needed", bits.OnesCount64(voters), len(r.replicas), r.st.quorum), failed)
}

// write raises the record on the servers that have answered, and returns nil if a majority has it.
func (r *recordReplicas) write(ctx context.Context, record redisconn.Record) error {
	st := r.st
	errs := st.askAll(ctx, func(ctx context.Context, n *node) error {
		if c := r.replicas[n.i]; c.err != nil || c.Record == record {
			return c.err
		}
		raise := r.keys.RaiseRecord(record)
		n.Client.Send(ctx, &raise, false)
		_, err := redisconn.ParseRecord(&raise)
		return err
	})
	var stored uint64
	var failed []error
	for i, err := range errs {
		if err == nil {
			stored |= 1 << i
		} else {
			failed = append(failed, st.nodes[i].Classify(err))
		}
	}
	if st.votes(stored) >= st.quorum {
		return nil
	}
	return st.quorumError(fmt.Sprintf("%d of %d servers stored the record, %d are needed", st.votes(stored), len(st.nodes), st.quorum), failed)
}
