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
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// connect checks all servers when the Locker is opened. It refuses those that must not vote,
// and logs why the first Acquire may have to wait.
func (s *store) connect(ctx context.Context, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	errs, err := s.openAll(ctx)
	if err != nil {
		return err
	}
	var down, refused []error
	var waits []time.Duration
	runs := make(map[string]string)
	samples := make([]sample, len(s.nodes))
	for i, n := range s.nodes {
		err := errs[i]
		switch {
		case errors.Is(err, errReplica):
			return fmt.Errorf("%s: %w: %w", n.addr, driver.ErrUnsupported, errReplica)
		case errors.Is(err, driver.ErrUnavailable):
			down = append(down, fmt.Errorf("%s: %w", n.addr, err))
			continue
		case errors.Is(err, lock.ErrRefused):
			refused = append(refused, fmt.Errorf("%s: %w", n.addr, err))
			continue
		case err != nil:
			return fmt.Errorf("%s: %w", n.addr, err)
		}
		run, seen, wait := n.quarantine.seen()
		if other, twice := runs[run]; twice {
			return duplicateServerError(other, n.addr)
		}
		runs[run] = n.addr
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
	if len(down) == len(s.nodes) {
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
	if !s.readOnly && len(waits) >= s.quorum && waits[s.quorum-1] > 0 {
		wait := max(waits[s.quorum-1].Round(time.Second), time.Second)
		log.Warn("lock: Redlock grants no lock yet: wait "+wait.String()+" for the quarantine of new, restarted or flushed servers to end",
			"for", wait, "servers", len(s.nodes))
	}
	clocks := s.clocks.compare(driver.Now(), samples)
	s.clocks.settle(&clocks)
	for i, n := range s.nodes {
		if err := s.clocks.why(&clocks, i); err != nil {
			log.Warn("lock: Redlock server excluded from the quorum", "server", n.addr, "err", err)
		}
	}
	return nil
}

// openAll returns each server's error. If so many refuse that no quorum is left, it returns a
// refusal instead, without waiting for the others.
func (s *store) openAll(ctx context.Context) ([]error, error) {
	ctx, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	var refusals atomic.Int64
	errs := s.askAll(ctx, func(ctx context.Context, n *node) error {
		err := n.open(ctx)
		if errors.Is(err, lock.ErrRefused) && len(s.nodes)-int(refusals.Add(1)) < s.quorum {
			refuse(fmt.Errorf("%s: %w", n.addr, err))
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
	keys := lockKeys{lock: n.s.keyspace.Internal() + "{~" + id + "}"}
	_, _, probeErr := n.exec(ctx, noGrants, []operation{{opFree, &keys, &id, new(int64)}})
	if probeErr != nil && !redisconn.Answered(probeErr) {
		return redisconn.DiagnoseHangUp(ctx, n.client.theirs.Options(), redisconn.Explain(probeErr))
	}
	if redisconn.MayHaveHooks(n.client.theirs) {
		if err := redisconn.CheckHooks(ctx, n.client, n.s.keyspace.Internal()); err != nil {
			return err
		}
	}
	cannotPublish, err := redisconn.CheckRights(ctx, n.client, n.s.keyspace.Internal(), n.channels, false)
	n.cannotPublish.Store(cannotPublish)
	err = cmp.Or(err, redisconn.Explain(probeErr)) // the first names the command that is refused
	if probeErr != nil && errors.Is(err, driver.ErrUnavailable) && !redisconn.Unsent(probeErr) && strings.Contains(probeErr.Error(), "script") {
		return fmt.Errorf("%w: the server cannot run the lock script: %s", lock.ErrRefused, strings.TrimPrefix(err.Error(), driver.ErrUnavailable.Error()+": "))
	}
	return err
}

// handshake checks the server on a new connection. If the server was restarted, it gets a new
// mark, unless readOnly is set.
func (n *node) handshake(ctx context.Context, c goredis.Cmdable, readOnly bool) error {
	sent := driver.Now()
	look := c.Pipeline()
	infoReply := look.Info(ctx)
	markReply := look.Get(ctx, n.mark)
	clock := look.Time(ctx)
	if _, err := look.Exec(ctx); err != nil && infoReply.Val() == "" {
		return err
	}
	got := driver.Now()
	info := infoReply.Val()
	hello, err := askHello(ctx, c, info)
	if err != nil {
		return err
	}
	if err := n.checkServer(info, hello); err != nil {
		return &handshakeError{err}
	}
	mark, err := markReply.Result()
	if err = cmp.Or(clock.Err(), err); err != nil && !errors.Is(err, goredis.Nil) {
		return err
	}
	// A replica that was made a master lacks what its master had not sent. It counts as restarted,
	// with loss. So does a master that has read the snapshot which it had for its replicas.
	former := strings.Trim(redisconn.InfoField(info, "master_replid2"), "0")
	run := cmp.Or(redisconn.InfoField(info, "run_id"), unknownRun) + former
	marked := strings.HasPrefix(mark, run) // not run and a space: Redis forgets the former master after an hour
	n.unmarked.Store(readOnly && !marked)
	if !marked {
		durable := "0" // also if the user may not call CONFIG
		config, err := c.ConfigGet(ctx, "*append*").Result()
		if err == nil && former == "" && syncsEveryWrite(config) {
			durable = "1"
		}
		var unique string // tells servers without a run_id apart
		if strings.HasPrefix(run, unknownRun) {
			unique = rand.Text()
		}
		if readOnly {
			mark = expectedMark(mark, run+unique, durable == "1", clock.Val())
		} else if mark, err = c.Eval(ctx, markScript, []string{n.mark}, run, durable, n.s.clocks.now()/1000, unique).Text(); err != nil {
			return err
		}
	}
	n.quarantine.observeMark(mark, sample{sent, got, time.Duration(clock.Val().UnixMicro()) * time.Microsecond})
	return nil
}

// syncsEveryWrite reports whether a server with this configuration keeps all its data in a crash.
func syncsEveryWrite(config map[string]string) bool {
	return config["appendonly"] == "yes" && config["appendfsync"] == "always" && config["no-appendfsync-on-rewrite"] != "yes"
}

// expectedMark returns the mark that markScript would write.
func expectedMark(old, run string, durable bool, now time.Time) string {
	if durable && strings.HasSuffix(old, " durable") {
		return run + " " + since(old)
	}
	return run + " " + strconv.FormatInt(now.UnixMilli(), 10)
}

// unknownRun stands in the mark for the run_id of a server that reports none.
const unknownRun = "unknown-"

// askHello returns the server's answer to HELLO if that to INFO has no role, and else nil.
func askHello(ctx context.Context, c goredis.Cmdable, info string) (map[string]any, error) {
	// miniredis requires the protocol's version, and our connections have 2.
	hello := goredis.NewMapStringInterfaceCmd(ctx, "hello", 2)
	if redisconn.InfoField(info, "role") == "" {
		_, err := c.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.Process(ctx, hello) })
		if err != nil && !redisconn.Answered(err) {
			return nil, err
		}
	}
	return hello.Val(), nil
}

// checkServer returns an error if the server must not vote, according to its answers to INFO and HELLO.
func (n *node) checkServer(info string, hello map[string]any) error {
	role, _ := hello["role"].(string)
	role = cmp.Or(redisconn.InfoField(info, "role"), role)
	switch {
	case redisconn.Mode(info) == "sentinel", hello["mode"] == "sentinel":
		return fmt.Errorf("%w: the server is a Sentinel: Redlock needs the addresses of independent masters", driver.ErrUnsupported)
	case redisconn.InfoField(info, "cluster_enabled") == "1", hello["mode"] == "cluster":
		return fmt.Errorf("%w: the server is a Cluster node: Redlock needs independent masters", driver.ErrUnsupported)
	case role == "slave", strings.HasSuffix(role, "replica"): // KeyDB has active-replica
		return errReplica
	case role != "master":
		return fmt.Errorf("%w: the server does not report the role master in INFO or HELLO: Redlock needs direct connections to independent masters", driver.ErrUnsupported)
	case redisconn.InfoField(info, "run_id") == "" && n.quarantine.enabled && hello["server"] != "miniredis": // which has no snapshots
		return fmt.Errorf("%w: the server reports no run_id in INFO, so a restart from an old snapshot would go unnoticed: use a server that reports it, such as Redis or Valkey", driver.ErrUnsupported)
	case !n.allowEviction:
		return redisconn.CheckEviction(info)
	}
	return nil
}
