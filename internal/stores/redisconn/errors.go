package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// notRun are the replies of a server that has not run the request. UNBLOCKED ends the WAIT of
// a master that becomes a replica. With any other reply the request may have written something.
var notRun = []string{
	"NOAUTH", "WRONGPASS", "ERR Protocol error: unauthenticated", "redis: nil",
	"LOADING", "READONLY", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN", "MISCONF", "OOM", "NOREPLICAS",
	"UNBLOCKED", "BUSY", "MOVED", "ASK", maxClientsReply,
	"no upstream host", "ERR no upstream host", // Envoy
}

// maxClientsReply is what a full server sends on a new connection, before it closes it.
const maxClientsReply = "ERR max number of clients"

const raiseMaxClients = "close other clients, or raise maxclients"

// errMaxClients stands for that reply, which go-redis replaces by the error of its next request.
var errMaxClients = errors.New("the server has reached its limit of connections (" + maxClientsReply + " reached): " + raiseMaxClients)

// proxyFailure matches the reply of a proxy that has lost its server. Like a broken connection,
// it leaves open whether the request ran.
var proxyFailure = regexp.MustCompile(`(?i)^(ERR:? )?(upstream (failure|protocol error)|(server )?connection (timed out|refused|reset|close)|broken pipe|(proxy|backend|request) timeout)`)

// unsupportedCommand matches how servers, proxies and managed services reject a command.
var unsupportedCommand = regexp.MustCompile(`(?i)(unknown|unsupported) command|invalid request|not (allowed|supported|available)`)

// hint is the remedy for an error reply. Without a kind, the reply is ErrRefused.
type hint struct {
	reply, text string
	kind        error
}

// IsSentinel is the remedy if the server is a Sentinel.
const IsSentinel = "server is a Sentinel: add the URL parameter sentinel=NAME with the master's name"

// NoMaster explains an empty reply of Sentinels.
const NoMaster = "the Sentinels have no master with this name"

const (
	needPassword = "authentication required: write user:password@ before the host"
	needRights   = "insufficient ACL rights (see docs/backends/redis.md)"
)

var serverHints = []hint{
	{"NOAUTH", needPassword, nil},
	{"ERR Protocol error: unauthenticated", needPassword, nil},
	{"WRONGPASS", "wrong user or password", nil},
	{"ERR invalid password", "wrong user or password", nil},
	{"ERR AUTH", "the server has no password: remove it from the URL", nil},
	{"ERR Client sent AUTH", "the server has no password: remove it from the URL", nil},
	{"DENIED", "the server is in protected mode", nil},
	{"ERR DB index is out of range", "the server has no such database", nil},
	{"ERR SELECT is not allowed", "the server has only database 0", nil},
	{"ERR Client names cannot", "invalid client_name", nil},
	{"NOPERM", needRights, nil},
	{"ERR The user executing the script can't", needRights, nil},
	{"ERR ACL failure in script", needRights, nil}, // Redis 7.2 and newer
	{"WRONGTYPE", "a key of this lock holds other data: use another prefix in all programs", nil},
	{"CROSSSLOT", "a proxy or Cluster puts the lock's keys on different shards", driver.ErrUnsupported},
	{"ERR unknown command 'cluster'", IsSentinel, driver.ErrUnsupported},
	{"ERR unknown command `cluster`", IsSentinel, driver.ErrUnsupported},
	{"ERR This instance has cluster support disabled", "server is not a Cluster: give one host, without cluster=true, or write independent servers as redlock://h1,h2,h3", driver.ErrUnsupported},
	{"ERR unknown command", "command is disabled or not forwarded by a proxy, or the server predates Redis 6", driver.ErrUnsupported},
	{"unsupported command", "the proxy does not forward this command: connect directly", driver.ErrUnsupported},
	{"ERR value is not an integer", "the token counter holds an invalid value", nil},
}

// sentinelHints are for replies of Sentinels, when they are asked for the master.
var sentinelHints = []hint{
	{"NOAUTH", "Sentinel authentication required: set sentinel_password", nil},
	{"WRONGPASS", "wrong sentinel_user or sentinel_password", nil},
	{"NOPERM", "insufficient ACL rights at the Sentinels", nil},
	{"redis: nil", NoMaster, driver.ErrUnavailable}, // as between SENTINEL REMOVE and MONITOR
	{"ERR unknown command", "server is not a Sentinel (default port 26379): list the Sentinels' addresses, or remove sentinel=NAME if there are none", driver.ErrUnsupported},
}

// argsMarker is followed by the arguments of a command that a server does not know. Those of AUTH
// are the password, and those of EVAL a whole script.
const argsMarker = ", with args beginning with:"

// redactedError is an error without them.
type redactedError struct{ err error }

func (b *redactedError) Unwrap() error { return b.err }

func (b *redactedError) Error() string {
	text, _, _ := strings.Cut(b.err.Error(), argsMarker)
	return text
}

// Redact removes the arguments from the reply to an unknown command.
func Redact(err error) error {
	if strings.Contains(err.Error(), argsMarker) {
		return &redactedError{err}
	}
	return err
}

// Explain turns a client's error into one for driver.Answer.Err. It wraps the error, and
// says whether it can pass by itself, and what to do if not.
func Explain(err error) error {
	if err == nil || errors.Is(err, driver.ErrUnavailable) || errors.Is(err, lock.ErrRefused) || errors.Is(err, driver.ErrUnsupported) {
		return err
	}
	if all, ok := errors.AsType[joinedError](err); ok && fromSentinels(err) {
		return explainSentinels(all.Unwrap())
	}
	return explainOne(err)
}

type joinedError interface {
	error
	Unwrap() []error
}

// explainSentinels returns one error for those of all Sentinels. An empty reply counts last, since
// Open takes it for a wrong name.
func explainSentinels(errs []error) error {
	var failed, empty []errclass.Attempt
	for _, err := range errs {
		a := errclass.Attempt{Err: explainOne(fmt.Errorf("%s: %w", noSentinel, err))}
		if errors.Is(err, goredis.Nil) {
			empty = append(empty, a)
		} else {
			failed = append(failed, a)
		}
	}
	return errclass.Login(append(failed, empty...)...)
}

func explainOne(err error) error {
	if reply, ok := errors.AsType[goredis.Error](err); ok {
		err = Redact(err)
		hints := serverHints
		if fromSentinels(err) {
			hints = sentinelHints
		}
		if i := slices.IndexFunc(hints, func(h hint) bool { return hasCode(reply.Error(), h.reply) }); i >= 0 {
			return fmt.Errorf("%w: %s: %w", cmp.Or(hints[i].kind, lock.ErrRefused), hints[i].text, err)
		}
	}
	return errclass.Classify(err, func(err error) bool { return errors.Is(err, goredis.ErrClosed) })
}

// noSentinel is how findMaster and go-redis report that no Sentinel has named a master.
const noSentinel = "all sentinels specified in configuration are unreachable"

func fromSentinels(err error) bool { return strings.Contains(err.Error(), noSentinel) }

// IsEmpty reports whether err stands for an empty reply of the server, not of its Sentinels.
func IsEmpty(err error) bool { return errors.Is(err, goredis.Nil) && !fromSentinels(err) }

// cannotServe reports whether another server of the same name might do better.
func cannotServe(err error) bool {
	return err != nil && isReply(err, "READONLY", "LOADING", "MASTERDOWN", "BUSY")
}

// isReply reports whether err is a reply with one of the codes.
func isReply(err error, codes ...string) bool {
	reply, ok := errors.AsType[goredis.Error](err)
	return ok && slices.ContainsFunc(codes, func(code string) bool { return hasCode(reply.Error(), code) })
}

// hasCode reports whether a reply has the code, also if Redis 6 wraps it: "ERR Error
// running script (call to f_…): @user_script:2: WRONGTYPE …", or "@user_script: 14:
// -READONLY …".
func hasCode(text, code string) bool {
	wrapped := strings.HasPrefix(text, "ERR Error running script") || strings.HasPrefix(text, "@user_script")
	quotesCode := strings.Contains(text, ": "+code) || strings.Contains(text, ": -"+code)
	return strings.HasPrefix(text, code) || wrapped && quotesCode
}

// OutOfTime wraps err with DeadlineExceeded if it is a time-out because of ctx's
// deadline. The server may be well then, and its earlier answers still count.
func OutOfTime(ctx context.Context, err error) error {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) && TimedOut(err) {
		return fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
	}
	return err
}

// TimedOut reports whether err is a timeout of the network.
func TimedOut(err error) bool {
	slow, ok := errors.AsType[net.Error](err)
	return ok && slow.Timeout()
}

// Answered reports whether err is a reply of the server.
func Answered(err error) bool {
	reply, ok := errors.AsType[goredis.Error](err)
	return ok && !proxyFailure.MatchString(reply.Error())
}

// NotPermitted reports whether the user lacks a right, or nobody has it, as with commands
// that a managed server does not know. A server without CLUSTER is another matter: see serverHints.
func NotPermitted(err error) bool {
	reply, ok := errors.AsType[goredis.Error](err)
	if !ok {
		return false
	}
	text := reply.Error()
	lacksCommand := unsupportedCommand.MatchString(text) && !turnedAway(err) && !strings.Contains(text, "cluster")
	return hasCode(text, "NOPERM") || lacksCommand
}

// Unsent reports whether a request that failed with err surely did nothing at
// the server.
func Unsent(err error) bool {
	_, noConn := errors.AsType[*connectError](err)
	return noConn || dialer.IsDialError(err) ||
		errors.Is(err, goredis.ErrPoolTimeout) || errors.Is(err, goredis.ErrPoolExhausted) || errors.Is(err, goredis.ErrClosed) ||
		errors.Is(err, goredis.ErrClusterTopologyUnhealthy) || turnedAway(err)
}

// turnedAway reports whether the server refused the request before the script ran, or at
// its first write. Any other reply may come after a write.
func turnedAway(err error) bool { return isReply(err, notRun...) }

// IsCrossSlot reports whether the server rejected a request for keys in several hash slots.
func IsCrossSlot(err error) bool { return Answered(err) && strings.Contains(err.Error(), "CROSSSLOT") }
