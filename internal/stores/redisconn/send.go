package redisconn

import (
	"cmp"
	"context"
	"crypto/fips140"
	"crypto/sha1" //nolint:gosec // Redis names scripts by it
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
)

// Script is a Lua script, which the server runs as one step.
type Script struct {
	digest, source any // strings, boxed once
}

// NewScript returns the script with this source.
func NewScript(source string) *Script {
	var sum [sha1.Size]byte
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(source)) }) //nolint:gosec // a name, which protects nothing
	return &Script{hex.EncodeToString(sum[:]), source}
}

// Run returns a request that runs the script. The first of args are its KEYS; keys is their
// number.
func (s *Script) Run(keys int, args ...any) Request {
	all := append(make([]any, 0, 3+len(args)), "evalsha", s.digest, keys)
	r := Command(append(all, args...)...)
	r.SetFirstKeyPos(3)
	r.source = s.source
	return r
}

// Request is one command, or one run of a script. After Send it has Val, the answer, or
// Err: the client's error, see [Explain], or goredis.Nil for an empty reply. It has both if
// the connection broke after its answer, but before that of another request.
type Request struct {
	*goredis.Cmd
	// UserKeys says that the keys are the application's, so the client's hooks may rewrite them.
	UserKeys bool
	// Repeatable, on the first request of a pipeline, says that the sender repeats it after an error for
	// which [WasStale] is true. A Pool then gives up on a silent connection as soon as a newer one works.
	Repeatable bool

	source any  // of the script
	check  bool // see Check
}

// Command returns a request for a command. Its second word is its key, if it has one. Pass
// pointers to strings and numbers: go-redis accepts them, and that saves an allocation.
func Command(args ...any) Request {
	return Request{Cmd: goredis.NewCmd(context.Background(), args...)}
}

// Check returns a request for a command such as WAIT, whose answer is about the requests before it
// in its pipeline. It is sent again with a script that the server did not know.
func Check(args ...any) *Request {
	r := Command(args...)
	r.check = true
	return &r
}

// UseSource makes a script's request send the source: a digest that the server does not know
// costs another round trip. Later requests of the same pipeline can then use the digest.
func (r *Request) UseSource() { r.Args()[0], r.Args()[1] = "eval", r.source }

// NoRetry tells go-redis never to repeat the request, which may have been carried out.
func (Request) NoRetry() bool { return true }

// Send sends the requests together on one connection, or on one to each server of a
// Cluster, and waits for the answers. It sends nothing again that may have been carried out.
// A request fails with ErrUnsupported if a hook of the client changes its arguments.
func Send(ctx context.Context, client goredis.UniversalClient, requests ...*Request) {
	send(ctx, client, sendMode{pipelined: len(requests) > 1}, requests)
}

// SendPipelined is like Send, but sends even a single request as a pipeline. go-redis has a
// separate pool for pipelines, which the application's blocking commands do not exhaust.
func SendPipelined(ctx context.Context, client goredis.UniversalClient, requests ...*Request) {
	send(ctx, client, sendMode{pipelined: true}, requests)
}

type sendMode struct {
	pipelined bool // even a single request
	hookless  bool // the client is known to have no hooks
}

func send(ctx context.Context, client goredis.UniversalClient, mode sendMode, requests []*Request) {
	for _, r := range requests { // they may have been sent before
		r.SetVal(nil)
		r.SetErr(nil)
	}
	var originals []any
	if !mode.hookless {
		originals = exposeArgs(requests)
	}
	var err error
	if !mode.pipelined {
		err = client.Process(ctx, requests[0])
	} else {
		pipeline := client.Pipeline()
		for _, r := range requests {
			pipeline.Process(ctx, r) //nolint:errcheck // each request records its own error
		}
		_, err = pipeline.Exec(ctx)
	}
	for _, r := range requests {
		if part, ok := r.Val().([]any); ok && part == nil {
			r.SetVal(nil) // the connection broke in the middle of this answer
		}
		if r.Val() == nil && r.Err() == nil { // a hook, such as routeHook, has failed the whole pipeline
			r.SetErr(cmp.Or(err, errNoReply))
		}
	}
	if !mode.hookless {
		restoreArgs(requests, originals)
	}
	Missed(ctx, client, requests[0].Err())
	if slices.ContainsFunc(requests, (*Request).isUnknown) {
		sendSources(ctx, client, mode, requests)
	}
}

// Missed makes a Cluster's client reload its slot map if err suggests that a node has failed or lost
// its slots. By itself the client reloads it once a minute, and after a MOVED.
func Missed(ctx context.Context, client goredis.UniversalClient, err error) {
	if err == nil {
		return
	}
	_, noConn := errors.AsType[*connectError](err)
	answered := !noConn && Answered(err)
	if answered && !isReply(err, "MOVED", "READONLY") {
		return
	}
	if cluster, ok := Unwrap(client).(*goredis.ClusterClient); ok {
		cluster.ReloadState(ctx)
	}
}

var errNoReply = errors.New("client returned no reply")

// isUnknown reports whether the server does not know the digest of the request's script.
func (r *Request) isUnknown() bool {
	return r.Err() != nil && r.Args()[0] == "evalsha" && goredis.HasErrorPrefix(r.Err(), "NOSCRIPT")
}

// sendSources sends the source of each script that the server does not know, and the checks again.
// Of the two counts of a WAIT, the lower applies.
func sendSources(ctx context.Context, client goredis.UniversalClient, mode sendMode, requests []*Request) {
	var again []*Request
	counts := make(map[*Request]int64) // how many replicas confirmed the first pipeline
	for _, r := range requests {
		switch {
		case r.isUnknown():
			r.UseSource()
		case !r.check:
			continue
		default:
			counts[r], _ = r.Val().(int64)
		}
		again = append(again, r)
	}
	send(ctx, client, mode, again)
	for r, before := range counts {
		if n, ok := r.Val().(int64); ok && n > before {
			r.SetVal(before)
		}
	}
}

// Life is a time to live among a request's arguments. It notes when the client last wrote
// it, since trust counts from then: the client may have to connect first, which takes
// several round trips.
type Life struct {
	Sent driver.Instant // zero if it was never written

	began driver.Instant
	ms    int64
	text  [20]byte
}

// NewLife returns a Life of d, in whole milliseconds, for a call that began at the given
// moment.
func NewLife(d time.Duration, began driver.Instant) Life {
	return Life{began: began, ms: d.Milliseconds()}
}

// MarshalBinary is called by go-redis as it writes the request.
func (l *Life) MarshalBinary() ([]byte, error) {
	l.Sent = l.began
	if clock.Mono()-l.began.Mono() > time.Millisecond { // else began is close enough
		l.Sent = driver.Now()
	}
	return strconv.AppendInt(l.text[:0], l.ms, 10), nil
}

func (l *Life) String() string { return strconv.FormatInt(l.ms, 10) } // for a client that logs
