package redisconn

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/contract"
)

// InfoField returns a field of INFO's answer.
func InfoField(info, field string) string {
	for line := range strings.Lines(info) {
		if value, ok := strings.CutPrefix(line, field+":"); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// Mode returns the server's kind from INFO's answer: standalone, cluster, sentinel, or "" if
// the answer does not say it. Valkey 8 and newer have another name for the field.
func Mode(info string) string {
	return cmp.Or(InfoField(info, "redis_mode"), InfoField(info, "server_mode"))
}

// Hello returns the server's mode and role from HELLO, which needs no permission. Both are
// empty if the server does not answer it, as before Redis 6.2.
func Hello(ctx context.Context, client goredis.UniversalClient) (mode, role string) {
	cmd := goredis.NewMapStringInterfaceCmd(ctx, "hello")
	if client.Process(ctx, cmd) == nil {
		mode, _ = cmd.Val()["mode"].(string)
		role, _ = cmd.Val()["role"].(string)
	}
	return mode, role
}

// CheckEviction returns an error if INFO says that the server may evict locks. It does
// not look at the memory limit, which can be set later.
func CheckEviction(info string) error {
	policy := InfoField(info, "maxmemory_policy")
	if policy == "" || policy == "noeviction" {
		return nil
	}
	return &evictionError{policy}
}

// evictionError is driver.ErrUnsupported, but does not wrap it: of an error that OnConnect
// returns, go-redis keeps only what it wraps.
type evictionError struct{ policy string }

func (e *evictionError) Error() string {
	return driver.ErrUnsupported.Error() + ": the server's maxmemory-policy is " + e.policy +
		", which can evict held locks: use a server with noeviction, apart from any cache; " +
		"AllowEviction (the URL parameter eviction=allow) skips this check, and allows two holders whenever memory is full"
}

func (e *evictionError) Is(target error) bool { return target == driver.ErrUnsupported }

// rightsScript tries each command that the scripts use, on keys that do not exist, and
// leaves nothing behind. It answers the first permanent error, or "" if there
// is none. If only PUBLISH is missing it answers "-publish": waiters can ask by
// themselves.
//
// KEYS lock, queue, waiters
// ARGV "1" with tokens, a channel, "1" to write nothing. Redis 6 cannot check a right
// without running the command: there the read-only check leaves out HSET and INCR.
var rightsScript = NewScript(`
local function allowed(...)
  if ARGV[3] == '1' and (...) ~= 'TIME' then
    if redis.acl_check_cmd then
      local known, permitted = pcall(redis.acl_check_cmd, ...)
      return not (known and permitted) and string.lower((...))
    elseif (...) == 'HSET' or (...) == 'INCR' then
      return false
    end
  end
  local reply = redis.pcall(...)
  local err = type(reply) == 'table' and reply.err
  if err then
    for _, transient in ipairs({'OOM', 'READONLY', 'MISCONF', 'NOREPLICAS', 'MASTERDOWN', 'cluster is down', 'non local key'}) do
      if string.find(err, transient, 1, true) then
        return false
      end
    end
    return string.lower((...)) .. ': ' .. err
  end
end
return allowed('DEL', KEYS[1]) or allowed('DEL', KEYS[2]) or allowed('DEL', KEYS[3])
  or allowed('GET', KEYS[1]) or allowed('SET', KEYS[1], '', 'XX', 'PX', 1) or allowed('PTTL', KEYS[1])
  or allowed('PEXPIRE', KEYS[1], 1) or allowed('TIME')
  or allowed('ZADD', KEYS[2], 'XX', 1, '') or allowed('ZREM', KEYS[2], '') or allowed('ZRANGE', KEYS[2], 0, 0)
  or allowed('ZRANK', KEYS[2], '') or allowed('HGET', KEYS[3], '') or allowed('HDEL', KEYS[3], '')
  or allowed('HSET', KEYS[3], '', '') or allowed('DEL', KEYS[3])
  or ARGV[1] == '1' and (allowed('INCR', KEYS[1]) or allowed('DEL', KEYS[1]))
  or allowed('PUBLISH', ARGV[2], '') and '-publish' or ''
`)

// CheckRights returns an error that names a command that scripts may not use. It is called before the first
// lock, so that no script fails halfway. mute says that the user may not publish, so that
// waiters have to ask by themselves.
func CheckRights(ctx context.Context, client goredis.UniversalClient, prefix, channels string, tokens bool) (mute bool, err error) {
	mute, err = checkRightsOnce(ctx, client, prefix, channels, tokens)
	if goredis.HasErrorPrefix(err, "TRYAGAIN") { // its random key was in a hash slot that is migrating
		return checkRightsOnce(ctx, client, prefix, channels, tokens)
	}
	return mute, err
}

func checkRightsOnce(ctx context.Context, client goredis.UniversalClient, prefix, channels string, tokens bool) (mute bool, err error) {
	// The tilde is not in any lock's key: KeysOf escapes it.
	lock := prefix + "{~" + rand.Text() + "}"
	counter := "0"
	if tokens {
		counter = "1"
	}
	var r Request
	for _, source := range []bool{true, false} { // tests EVAL, then EVALSHA
		r = rightsScript.Run(3, lock, lock+queueSuffix, lock+waitersSuffix, counter, channels+"rights", contract.IsReadOnly(ctx))
		if source {
			r.UseSource()
		}
		if Send(ctx, client, &r); r.Err() != nil {
			return false, Explain(r.Err())
		}
	}
	switch missing := fmt.Sprint(r.Val()); missing {
	case "-publish":
		return true, nil
	case "":
		return false, nil
	default:
		if aclFailure.MatchString(missing) {
			if strings.HasPrefix(missing, "incr") { // a config entry turns tokens on without a word in the URL
				missing += "; fencing tokens need +incr"
			}
			return false, fmt.Errorf("%s: server refuses %s", needRights, missing)
		}
		return false, fmt.Errorf("%w: the lock scripts cannot run: server refuses %s", driver.ErrUnsupported, missing)
	}
}

// aclFailure matches an answer of rightsScript that a grant can fix.
var aclFailure = regexp.MustCompile(`^\w+$|NOPERM|user executing the script|ACL failure`)

// CrossSlot reports whether the server rejects scripts on the keys of several locks, as a
// Cluster behind one endpoint does. It writes nothing.
func CrossSlot(ctx context.Context, client goredis.UniversalClient, prefix string) (bool, error) {
	r := Command("eval", "return 1", 3, prefix+"{~a}", prefix+"{~b}", prefix+"{~c}")
	if Send(ctx, client, &r); Answered(r.Err()) && !turnedAway(r.Err()) {
		return IsCrossSlot(r.Err()), nil
	}
	return false, Explain(r.Err())
}

// DiagnoseHangUp returns the cause if err comes from a full server, or from a proxy that closes the
// connection on commands that it does not know. Otherwise it returns err.
func DiagnoseHangUp(ctx context.Context, o *goredis.Options, err error) error {
	if !hangup.Is(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, dialErr := o.Dialer(ctx, o.Network, o.Addr)
	if dialErr != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	replies := bufio.NewReader(conn)
	roundTrip := func(request string) (string, error) {
		if _, err := io.WriteString(conn, request); err != nil {
			return "", err
		}
		return replies.ReadString('\n')
	}
	switch reply, _ := roundTrip("*1\r\n$4\r\nPING\r\n"); {
	case strings.HasPrefix(reply, "-"+maxClientsReply):
		return Explain(errMaxClients)
	case reply != "+PONG\r\n" && !strings.HasPrefix(reply, "-NOAUTH"):
		return err
	}
	if _, helloErr := roundTrip("*2\r\n$5\r\nHELLO\r\n$1\r\n2\r\n"); !hangup.Is(helloErr) {
		return err
	}
	return fmt.Errorf("%w: server answers PING but closes the connection on HELLO, as twemproxy does: connect to Redis directly", driver.ErrUnsupported)
}
