package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// handler answers a command with a reply, an error reply, or io.EOF to close the connection.
type handler func(args []string) any

// startProxy returns the address of a mock proxy.
func startProxy(t *testing.T, network, addr string, handle handler) string {
	l, err := net.Listen(network, addr)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serveProxy(conn, handle)
		}
	}()
	return l.Addr().String()
}

// These turn off the checks that need INFO, which the mock proxy does not forward.
const noChecks = "eviction=allow&replicas=0"

var uncheckedOptions = Options{AllowEviction: true, Replicas: NoReplicaChecks}

func proxyURL(t *testing.T, handle handler) string {
	return "redis://" + startProxy(t, "tcp", "127.0.0.1:0", handle) + "?" + noChecks
}

func serveProxy(conn net.Conn, handle handler) {
	defer conn.Close()
	r := bufio.NewReader(conn)
	length := func() int {
		line, _ := r.ReadString('\n')
		n, _ := strconv.Atoi(strings.Trim(line, "*$\r\n"))
		return n
	}
	for n := length(); n > 0; n = length() {
		args := make([]string, n)
		for i := range args {
			arg := make([]byte, length()+2)
			if _, err := io.ReadFull(r, arg); err != nil {
				return
			}
			args[i] = string(arg[:len(arg)-2])
		}
		reply := handle(args)
		if err, _ := reply.(error); errors.Is(err, io.EOF) {
			return
		}
		io.WriteString(conn, encodeReply(reply))
	}
}

func encodeReply(reply any) string {
	switch v := reply.(type) {
	case error:
		return "-" + v.Error() + "\r\n"
	case int64:
		return fmt.Sprintf(":%d\r\n", v)
	case string:
		if v == "PONG" {
			return "+PONG\r\n"
		}
		return fmt.Sprintf("$%d\r\n%s\r\n", len(v), v)
	case []any:
		text := fmt.Sprintf("*%d\r\n", len(v))
		for _, element := range v {
			text += encodeReply(element)
		}
		return text
	}
	return "$-1\r\n"
}

// forwardTo imitates Envoy: it routes a command by its first key, and rejects most that have none.
func forwardTo(t *testing.T, servers ...*server) handler {
	var shards []*goredis.Client
	for _, s := range servers {
		shards = append(shards, s.admin())
	}
	return func(args []string) any {
		var key string
		switch {
		case args[0] == "set" || args[0] == "scan":
			key = args[1]
		case strings.HasPrefix(args[0], "eval") && args[2] != "0":
			key = args[3]
		case len(args) == 1:
			return errors.New("invalid request")
		default:
			return fmt.Errorf("unsupported command '%s'", args[0])
		}
		reply, err := shards[int(redisconn.HashSlot(key))%len(shards)].Do(context.Background(), asAny(args)...).Result()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return err
		}
		return reply
	}
}

// withPrelude runs Lua code before each script.
func withPrelude(next handler, prelude string) handler {
	return func(args []string) any {
		switch args[0] {
		case "evalsha":
			return errors.New("NOSCRIPT")
		case "eval":
			args[1] = prelude + "\n" + args[1]
		}
		return next(args)
	}
}

func TestProxiesThatWork(t *testing.T) {
	t.Parallel()
	one, two := startServer(t), startServer(t)
	for name, handle := range map[string]handler{
		"sharding": forwardTo(t, one, two),
		"cluster":  forwardTo(t, &server{testserver.NeedRedisCluster(t, 1).Nodes[0], t}),
		// Lua 5.4 compares the arguments of max and min without converting strings.
		"lua": withPrelude(forwardTo(t, one), `local math = {floor = math.floor,
  max = function(a, b) return a < b and b or a end, min = function(a, b) return a < b and a or b end}`),
	} {
		t.Run(name, func(t *testing.T) {
			ctx, url := t.Context(), proxyURL(t, handle)+"&fencing=counter&prefix="+name
			lifeCycle(t, url, false)
			s := openStore(t, url)
			var claims []claim
			for i := range 20 {
				c := s.claim(fmt.Sprint("job", i))
				c.Others = max(i-17, 0)
				must(t, c.Take(ctx))
				must(t, c.Take(ctx))
				claims = append(claims, c)
			}
			claims[5].free(t)
			for range 2 {
				for i, c := range renewAll(ctx, s, claims) {
					if (c.State == driver.Granted) != (i != 5) || (c.State == driver.Gone) != (i == 5) {
						t.Errorf("renewal %d: %+v", i, c.Answer)
					}
				}
			}
			if name == "sharding" {
				return // SCAN reaches one shard
			}
			listed := 0
			for _, err := range s.List(ctx, "job") {
				must(t, err)
				listed++
			}
			if listed != 19 {
				t.Errorf("listed %d locks, want 19", listed)
			}
		})
	}
}

func TestProxiesThatAreRefused(t *testing.T) {
	forward := forwardTo(t, startServer(t))
	for cause, url := range map[string]string{
		"twemproxy": proxyURL(t, func(args []string) any {
			if args[0] == "PING" {
				return "PONG"
			}
			return io.EOF
		}),
		"refuses time": proxyURL(t, withPrelude(forward, `local redis = {pcall = function(...)
  return (...) == 'TIME' and {err = 'ERR This Redis command is not allowed from script'} or redis.pcall(...) end}`)),
		"eviction=allow (Options.AllowEviction) and replicas=0": strings.TrimSuffix(proxyURL(t, forward), "?"+noChecks),
		"cannot wait": strings.TrimSuffix(proxyURL(t, func(args []string) any {
			if args[0] == "info" {
				return "role:master"
			}
			return forward(args)
		}), noChecks) + "replicas=1",
	} {
		if _, err := lock.Open(t.Context(), url); !errors.Is(err, lock.ErrUnsupported) || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "TLS") {
			t.Errorf("%v, want ErrUnsupported with %q", err, cause)
		}
	}
}

func TestProxyLosesItsServer(t *testing.T) {
	forward := forwardTo(t, startServer(t))
	for reply, mayHaveRun := range map[string]bool{"no upstream host": false, "upstream failure": true, "upstream protocol error": true} {
		var down atomic.Bool
		s := openStore(t, proxyURL(t, func(args []string) any {
			if down.Load() {
				return errors.New(reply)
			}
			return forward(args)
		}))
		down.Store(true)
		c := s.claim(reply)
		if err := c.Take(t.Context()); !errors.Is(err, driver.ErrUnavailable) || s.entry(c).unanswered != mayHaveRun || (c.State == driver.Unknown) != mayHaveRun {
			t.Errorf("%s: %+v", reply, c.Answer)
		}
		down.Store(false)
		s.lock(t, reply)
	}
}
