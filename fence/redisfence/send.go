package redisfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/fencewrite"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// go-redis sends a command again when no answer comes, though Redis may have run it. A script must
// run once, so:
//
//   - A client of go-redis itself gets a command that forbids retries. We repeat it only after an
//     error which shows that it has not run.
//   - A wrapper may change the keys, so its own EvalSha and Eval are called. It gets a token that is
//     blank in every copy but the first, and the script refuses a blank token.
//   - With TLS, go-redis does not notice that the server has closed an idle connection. So after a
//     pause the token is raised first, which may be repeated, and so replaces that connection.

// call is one run of a script.
type call struct {
	script   *Script
	resource string
	token    lock.Token
	keys     []string // the first is the token's
	args     []any    // that follow the token
}

// send runs the script at most once, unless it only raises the token.
func (c call) send(ctx context.Context, client goredis.Scripter) *goredis.Cmd {
	if c.script != raise && mayHaveClosedConnection(client) {
		first := call{raise, c.resource, c.token, c.keys[:1], []any{true}}
		if cmd := first.send(ctx, client); cmd.Err() != nil {
			return cmd
		}
	}
	var cmd *goredis.Cmd
	var mayHaveRun bool
	switch direct, isDirect := asDirect(client); {
	case c.script == raise:
		cmd = c.script.script.Run(ctx, client, c.keys, c.argsWith(c.token.String())...)
	case isDirect:
		cmd = c.sendDirect(ctx, direct)
		mayHaveRun = isUnanswered(cmd.Err()) && !redisconn.Unsent(cmd.Err())
	default:
		cmd, mayHaveRun = c.sendWrapped(ctx, client)
	}
	if !isUnanswered(cmd.Err()) {
		lastAnswer.Store(&answer{redisconn.Unwrap(client), time.Now()})
	}
	if err := cmd.Err(); err != nil {
		cmd.SetErr(c.explain(err, mayHaveRun))
	}
	return cmd
}

// answer is when a client has answered.
type answer struct {
	client goredis.UniversalClient
	at     time.Time
}

var lastAnswer atomic.Pointer[answer]

// mayHaveClosedConnection reports whether client has TLS, and may have been idle.
func mayHaveClosedConnection(client goredis.Scripter) bool {
	var hasTLS bool
	inner := redisconn.Unwrap(client)
	switch inner := inner.(type) {
	case *goredis.Client:
		hasTLS = inner.Options().TLSConfig != nil
	case *goredis.ClusterClient:
		hasTLS = inner.Options().TLSConfig != nil
	}
	last := lastAnswer.Load()
	return hasTLS && (last == nil || last.client != inner || time.Since(last.at) > time.Second)
}

func (c call) argsWith(token any) []any { return slices.Concat([]any{token}, c.args) }

func asDirect(client goredis.Scripter) (goredis.UniversalClient, bool) {
	switch client.(type) {
	case *goredis.Client, *goredis.ClusterClient, *goredis.AutoPipeliner:
		direct, ok := client.(goredis.UniversalClient)
		return direct, ok
	}
	return nil, false
}

func (c call) sendDirect(ctx context.Context, client goredis.UniversalClient) *goredis.Cmd {
	var keys []any
	for _, key := range c.keys {
		keys = append(keys, key)
	}
	r := c.script.once.Run(len(keys), slices.Concat(keys, c.argsWith(c.token.String()))...)
	r.UserKeys = true
	for retries, pause := retryPolicy(client); ; retries-- {
		redisconn.Send(ctx, client, &r)
		if retries <= 0 || !isRetryable(r.Err()) || !backoff.Sleep(ctx, pause.Next()) {
			return r.Cmd
		}
	}
}

// retryPolicy returns how the client repeats other commands.
func retryPolicy(client goredis.UniversalClient) (retries int, pause backoff.Exponential) {
	switch client := redisconn.Unwrap(client).(type) {
	case *goredis.Client:
		o := client.Options()
		return o.MaxRetries, backoff.Exponential{Min: o.MinRetryBackoff, Max: o.MaxRetryBackoff}
	case *goredis.ClusterClient:
		o := client.Options()
		return o.MaxRedirects, backoff.Exponential{Min: o.MinRetryBackoff, Max: o.MaxRetryBackoff}
	}
	return 0, pause
}

// isRetryable reports whether err can pass, and comes before the script's first write.
func isRetryable(err error) bool {
	unconnected := dialer.IsDialError(err) || errors.Is(err, goredis.ErrPoolTimeout) || goredis.IsMaxClientsError(err)
	failingOver := goredis.IsLoadingError(err) || goredis.IsReadOnlyError(err) || goredis.IsMasterDownError(err) || goredis.IsNoReplicasError(err)
	return unconnected || failingOver || goredis.IsClusterDownError(err) || goredis.IsTryAgainError(err)
}

func (c call) sendWrapped(ctx context.Context, client goredis.Scripter) (cmd *goredis.Cmd, mayHaveRun bool) {
	token := &singleUseToken{Token: c.token}
	cmd = c.script.script.EvalSha(ctx, client, c.keys, c.argsWith(token)...)
	if goredis.HasErrorPrefix(cmd.Err(), "NOSCRIPT") && token.copies.Load() <= 1 {
		token = &singleUseToken{Token: c.token}
		cmd = c.script.script.Eval(ctx, client, c.keys, c.argsWith(token)...)
	}
	copies := token.copies.Load()
	unsent := copies == 0 && redisconn.Unsent(cmd.Err())
	mayHaveLostAnswer := isUnanswered(cmd.Err()) || isRetryable(cmd.Err()) // which may be a refused second login
	return cmd, copies > 1 || mayHaveLostAnswer && !unsent
}

// singleUseToken is a token among a command's arguments.
type singleUseToken struct {
	lock.Token
	copies atomic.Int32
}

// MarshalBinary is called by go-redis each time that it writes the command.
func (t *singleUseToken) MarshalBinary() ([]byte, error) {
	if t.copies.Add(1) > 1 {
		return nil, nil
	}
	return t.Token.MarshalBinary()
}

func isUnanswered(err error) bool { return err != nil && !redisconn.Answered(err) }

// explain returns the error for the caller. A script's own error replies, and goredis.Nil, stay as they are.
func (c call) explain(err error, mayHaveRun bool) error {
	text := err.Error()
	_, own, isOwn := strings.Cut(text, ownReplyMark)
	_, highest, stale := strings.Cut(text, "INTERLOCK_STALE ")
	switch {
	case mayHaveRun:
		return fencewrite.Unconfirmed(c.resource, err)
	case isOwn:
		return ownReplyError(own)
	case isUnanswered(err):
		return fmt.Errorf("fence %q: %w", c.resource, err)
	case stale:
		n, _ := strconv.ParseInt(highest, 10, 64)
		return &fence.StaleError{Resource: c.resource, Presented: c.token, Highest: lock.Token(n)}
	case strings.Contains(text, "INTERLOCK_EVICTS"):
		return fmt.Errorf("fence %q: %w: the server may evict the token and then accept a stale write: "+
			"set a maxmemory-policy that does not begin with allkeys", c.resource, lock.ErrUnsupported)
	case strings.Contains(text, "INTERLOCK_NO_INFO"):
		return fmt.Errorf("fence %q: %w: the user needs the right +info, to check that the server cannot evict the token", c.resource, lock.ErrRefused)
	case c.wroteNothing(err):
		return err
	}
	return fencewrite.Unconfirmed(c.resource, err)
}

// wroteNothing reports whether an error reply proves that no data has changed. Redis keeps what a script
// has written before it fails, and a proxy that has lost the answer sends a text of its choice.
func (c call) wroteNothing(reply error) bool {
	if c.script == raise || redisconn.Unsent(reply) {
		return true
	}
	if strings.Contains(reply.Error(), "user_script") { // the script has failed
		return c.script == set // whose only write is its last command
	}
	return redisconn.NotPermitted(reply) || redisconn.IsCrossSlot(reply)
}

// ownReplyMark precedes an error reply that the user's script returns, to tell it from a proxy's.
const ownReplyMark = "INTERLOCK_REPLY "

// ownReplyError is such a reply without the mark.
type ownReplyError string

var _ goredis.Error = ownReplyError("")

func (e ownReplyError) Error() string { return string(e) }
func (ownReplyError) RedisError()     {}
