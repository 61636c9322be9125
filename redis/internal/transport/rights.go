package transport

import (
	"context"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// The ways to do without a safety check.
const (
	withoutEviction = "eviction=allow (Options.AllowEviction)"
	withoutReplicas = "replicas=0 (Options.Replicas = redis.NoReplicaChecks)"
)

// noCheckError says that a safety check cannot run, because the server refuses its command.
type noCheckError struct {
	check   string // what cannot be done
	right   string // the ACL rule that allows it
	without string // the settings that turn it off
	err     error  // the server's reply
}

func (e *noCheckError) Error() string {
	return fmt.Sprintf("%v: cannot %s: %s: %v", e.class(), e.check, e.remedy(), redisconn.Redact(e.err))
}

func (e *noCheckError) Unwrap() error { return e.class() }

func (e *noCheckError) class() error {
	if goredis.HasErrorPrefix(e.err, "NOPERM") {
		return fmt.Errorf("%w: insufficient ACL rights", lock.ErrRefused)
	}
	return lock.ErrUnsupported
}

func (e *noCheckError) remedy() string {
	allow := "use a server or proxy that answers this command"
	if goredis.HasErrorPrefix(e.err, "NOPERM") {
		allow = "grant " + e.right
	}
	return allow + ", or accept the risk of two holders with " + e.without
}

func errNoWait(err error) error {
	return &noCheckError{"wait for the master's replicas", "+wait", withoutReplicas, err}
}

// errNoInfo returns the error for a server that refuses INFO, or nil if neither check is on.
func errNoInfo(checksEviction, checksReplicas bool, err error) error {
	var checks, without []string
	if checksEviction {
		checks = append(checks, "evicts locks")
		without = append(without, withoutEviction)
	}
	if checksReplicas {
		checks = append(checks, "has replicas")
		without = append(without, withoutReplicas)
	}
	if checks == nil {
		return nil
	}
	return &noCheckError{"check whether the server " + strings.Join(checks, " or "), "+info", strings.Join(without, " and "), err}
}

// refusesWait reports whether err, the answer to WAIT, makes a master unsafe. A server that lacks
// the command, and shows no replica, may well have none.
func refusesWait(found replicas.Info, err error) bool {
	return redisconn.NotPermitted(err) && (found.Attached != nil || goredis.HasErrorPrefix(err, "NOPERM"))
}

// checkWait returns an error if a master with these replicas needs WAIT, and refuses it. If INFO hides
// some, confirmed says how many replicas there are. It is -1 if the server lacks WAIT.
func (c *Client) checkWait(ctx context.Context, master goredis.UniversalClient, found replicas.Info) (confirmed int, _ error) {
	required := c.replicas.required
	expected := 0
	if found.Hidden > 0 { // WAIT 0 would count only those that have acknowledged already
		expected = found.Responsive() + found.Hidden
	}
	noReplicas := found.Attached == nil && expected == 0
	if required < 0 || required == 0 && noReplicas {
		return 0, nil
	}
	confirmed, err := master.Do(ctx, "wait", expected, replicas.WaitTimeout.Milliseconds()).Int()
	switch {
	case refusesWait(found, err), required > 0 && redisconn.NotPermitted(err):
		return 0, errNoWait(err)
	case err == nil || redisconn.TimedOut(err):
		return confirmed, nil
	case hangup.Is(err), redisconn.Answered(err) && !redisconn.Unsent(err):
		return -1, nil
	}
	return expected, nil // the first lock finds out
}

// rememberReplicas is checkWait for the handshake with the master at addr, which has answered info.
func (c *Client) rememberReplicas(ctx context.Context, master goredis.UniversalClient, addr, info string) error {
	found := replicas.ParseInfo(info)
	confirmed, err := c.checkWait(ctx, master, found)
	c.replicas.master(addr).Remember(found, confirmed)
	return err
}

// checkSlots returns an error if a master refuses to list the replicas to a user's ClusterClient, which
// itself needs only CLUSTER SHARDS.
func (c *Client) checkSlots(ctx context.Context, master *goredis.Client) error {
	if c.replicas.required < 0 || c.owned != nil || !c.Cluster {
		return nil
	}
	if err := master.ClusterSlots(ctx).Err(); goredis.HasErrorPrefix(err, "NOPERM") { //nolint:staticcheck // the check of the replicas sends this command
		return &noCheckError{"ask the Cluster for the master's replicas", "+cluster|slots", withoutReplicas, err}
	}
	return nil
}

// checkSentinels returns an error if the Sentinels of a URL refuse to list the replicas, or are silent.
func (c *Client) checkSentinels(ctx context.Context) error {
	if c.replicas.required < 0 || c.replicas.sentinels == nil {
		return nil
	}
	switch err := c.replicas.sentinels.Check(ctx); {
	case redisconn.NotPermitted(err):
		return &noCheckError{"ask the Sentinels for the master's replicas", "+sentinel|replicas to sentinel_user", withoutReplicas, err}
	case err == nil || redisconn.Answered(err):
		return nil
	default:
		return fmt.Errorf("%w: asking the Sentinels for the master's replicas: %w", lock.ErrUnavailable, redisconn.Redact(err))
	}
}
