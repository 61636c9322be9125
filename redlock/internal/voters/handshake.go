package voters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"crypto/rand"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// ErrReplica is temporary, since a switchover passes through it. Only Open refuses a replica.
var ErrReplica = fmt.Errorf("%w: Redlock needs independent masters", redisconn.ErrReplica)

// handshakeError is an error of OnConnect. It has no Unwrap: of such an error, go-redis keeps
// only what it wraps.
type handshakeError struct{ why error }

func (r *handshakeError) Error() string { return r.why.Error() }

func (r *handshakeError) Is(target error) bool { return errors.Is(r.why, target) }

// IsRefused reports whether err comes from the checks of a new connection, so that no request was sent.
func IsRefused(err error) bool {
	var refused *handshakeError
	return errors.As(err, &refused)
}

// handshake checks the server on a new connection. If the server was restarted, it gets a new
// mark, unless readOnly is set.
func (s *Server) handshake(ctx context.Context, c goredis.Cmdable, readOnly bool) error {
	sent := driver.Now()
	look := c.Pipeline()
	infoReply := look.Info(ctx)
	markReply := look.Get(ctx, s.config.MarkKey)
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
	if err := s.checkServer(info, hello); err != nil {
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
	s.unmarked.Store(readOnly && !marked)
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
		} else if mark, err = c.Eval(ctx, markScript, []string{s.config.MarkKey}, run, durable, s.clocks.Now()/1000, unique).Text(); err != nil {
			return err
		}
	}
	s.Quarantine.observeMark(mark, Sample{sent, got, time.Duration(clock.Val().UnixMicro()) * time.Microsecond})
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
func (s *Server) checkServer(info string, hello map[string]any) error {
	role, _ := hello["role"].(string)
	role = cmp.Or(redisconn.InfoField(info, "role"), role)
	switch {
	case redisconn.Mode(info) == "sentinel", hello["mode"] == "sentinel":
		return fmt.Errorf("%w: the server is a Sentinel: Redlock needs the addresses of independent masters", driver.ErrUnsupported)
	case redisconn.InfoField(info, "cluster_enabled") == "1", hello["mode"] == "cluster":
		return fmt.Errorf("%w: the server is a Cluster node: Redlock needs independent masters", driver.ErrUnsupported)
	case role == "slave", strings.HasSuffix(role, "replica"): // KeyDB has active-replica
		return ErrReplica
	case role != "master":
		return fmt.Errorf("%w: the server does not report the role master in INFO or HELLO: Redlock needs direct connections to independent masters", driver.ErrUnsupported)
	case redisconn.InfoField(info, "run_id") == "" && s.Quarantine.enabled && hello["server"] != "miniredis": // which has no snapshots
		return fmt.Errorf("%w: the server reports no run_id in INFO, so a restart from an old snapshot would go unnoticed: use a server that reports it, such as Redis or Valkey", driver.ErrUnsupported)
	case !s.config.AllowEviction:
		return redisconn.CheckEviction(info)
	}
	return nil
}

// markScript writes a mark for the server's current run, if there is none. The mark also says since
// when the server has kept its data: since now, unless it lost nothing in the restart. That requires
// that both the previous and the current run write each change to disk: a server that starts
// without appendonly in its configuration file loads an old snapshot.
//
// "Now" is not earlier than the majority's clock: a machine's own clock may be wrong until
// some time after its start, and the data would later seem old.
//
// KEYS the mark
// ARGV the run; "1" if it writes each change to disk; the time by the majority's clock, in ms;
// what a new mark appends to the run.
const markScript = `
local mark = redis.call('GET', KEYS[1])
if not mark or string.sub(mark, 1, #ARGV[1]) ~= ARGV[1] then
  local t = redis.call('TIME')
  local since = ARGV[2] == '1' and string.match(mark or '', ' (%d+) durable$')
  mark = ARGV[1] .. (ARGV[4] or '') .. ' ' .. (since or string.format('%.0f', math.max(t[1] * 1000 + math.floor(t[2] / 1000), tonumber(ARGV[3])))) .. (ARGV[2] == '1' and ' durable' or '')
  redis.call('DEL', KEYS[1]) -- at maxmemory SET alone would fail, and with it the connection that renewals need
  redis.call('SET', KEYS[1], mark)
end
return mark`
