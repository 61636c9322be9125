package redlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// connect checks all servers when the Locker is opened. It refuses those that must not vote,
// and logs why the first Acquire may have to wait.
func (st *store) connect(ctx context.Context, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	errs, err := st.openAll(ctx)
	if err != nil {
		return err
	}
	var down, refused []error
	var waits []time.Duration
	runs := make(map[string]string)
	samples := make([]voters.Sample, len(st.nodes))
	for i, n := range st.nodes {
		err := errs[i]
		switch {
		case errors.Is(err, voters.ErrReplica):
			return fmt.Errorf("%s: %w: %w", n.Addr, driver.ErrUnsupported, voters.ErrReplica)
		case errors.Is(err, driver.ErrUnavailable):
			down = append(down, fmt.Errorf("%s: %w", n.Addr, err))
			continue
		case errors.Is(err, lock.ErrRefused):
			refused = append(refused, fmt.Errorf("%s: %w", n.Addr, err))
			continue
		case err != nil:
			return fmt.Errorf("%s: %w", n.Addr, err)
		}
		run, seen, wait := n.Quarantine.Seen()
		if other, twice := runs[run]; twice {
			return duplicateServerError(other, n.Addr)
		}
		runs[run] = n.Addr
		samples[i] = seen
		waits = append(waits, wait)
	}
	if len(refused) > 0 {
		var attempts []errclass.Attempt
		for _, err := range slices.Concat(refused, down) {
			attempts = append(attempts, errclass.Attempt{Err: err})
		}
		return errclass.Login(attempts...)
	}
	if len(down) == len(st.nodes) {
		return fmt.Errorf("%w: none of the %d servers is reachable: %w", driver.ErrUnavailable, len(down), errors.Join(append(down, ctx.Err())...))
	}
	for _, err := range down {
		message := "lock: Redlock server unreachable"
		var unknown *net.DNSError
		if errors.As(err, &unknown) && unknown.IsNotFound {
			message = "lock: cannot resolve a Redlock server's host name"
		}
		log.Warn(message, "err", err)
	}
	slices.Sort(waits)
	if !st.readOnly && len(waits) >= st.quorum && waits[st.quorum-1] > 0 {
		wait := max(waits[st.quorum-1].Round(time.Second), time.Second)
		log.Warn("lock: Redlock grants no lock yet: wait "+wait.String()+" for the quarantine of new, restarted or flushed servers to end",
			"for", wait, "servers", len(st.nodes))
	}
	clocks := st.clocks.Compare(driver.Now(), samples)
	st.clocks.Settle(&clocks)
	for i, n := range st.nodes {
		if err := st.clocks.Why(&clocks, i); err != nil {
			log.Warn("lock: Redlock server excluded from the quorum", "server", n.Addr, "err", err)
		}
	}
	return nil
}

// openAll returns each server's error. If so many refuse that no quorum is left, it returns a
// refusal instead, without waiting for the others.
func (st *store) openAll(ctx context.Context) ([]error, error) {
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	var refusals atomic.Int64
	errs := st.askAll(ctx, func(ctx context.Context, n *node) error {
		err := n.open(ctx)
		if errors.Is(err, lock.ErrRefused) && len(st.nodes)-int(refusals.Add(1)) < st.quorum {
			refuse(fmt.Errorf("%s: %w", n.Addr, err))
		}
		return err
	})
	if cause := context.Cause(ctx); errors.Is(cause, lock.ErrRefused) {
		return nil, cause
	}
	return errs, nil
}

// open checks that the server can run the scripts.
func (n *node) open(ctx context.Context) error {
	// Nobody has this lock, so freeing it writes nothing. But like every request it names keys
	// of different hash slots, and reads keys that it does not name.
	id := rand.Text()
	keys := lockKeys{lock: n.st.keyspace.Internal() + "{~" + id + "}"}
	_, _, probeErr := n.exec(ctx, noGrants, []operation{{opFree, &keys, &id, new(int64)}})
	if probeErr != nil && !redisconn.Answered(probeErr) {
		return redisconn.DiagnoseHangUp(ctx, n.Client.Theirs.Options(), redisconn.Explain(probeErr))
	}
	if redisconn.MayHaveHooks(n.Client.Theirs) {
		if err := redisconn.CheckHooks(ctx, n.Client, n.st.keyspace.Internal()); err != nil {
			return err
		}
	}
	cannotPublish, err := redisconn.CheckRights(ctx, n.Client, n.st.keyspace.Internal(), n.channels, false)
	n.cannotPublish.Store(cannotPublish)
	err = cmp.Or(err, redisconn.Explain(probeErr)) // the first names the command that is refused
	scriptFailed := probeErr != nil && !redisconn.Unsent(probeErr) && strings.Contains(probeErr.Error(), "script")
	if scriptFailed && errors.Is(err, driver.ErrUnavailable) {
		return fmt.Errorf("%w: the server cannot run the lock script: %s", lock.ErrRefused, strings.TrimPrefix(err.Error(), driver.ErrUnavailable.Error()+": "))
	}
	return err
}
