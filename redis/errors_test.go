package redis

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// TestStates puts a server into each state in which it refuses to serve, and
// looks at what an acquisition, a renewal and a release of a lock taken before
// say, and whether all is well again once the state has passed.
func TestStates(t *testing.T) {
	for _, c := range []struct {
		name           string
		enter, leave   func(t *testing.T, s *server, admin *goredis.Client)
		says, set      string // to a script; to a plain SET, if that is told something else
		release, renew error  // what those of a lock taken before answer
	}{
		{
			name: "READONLY",
			enter: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ReplicaOf(t.Context(), "127.0.0.1", "1").Err())
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ReplicaOf(t.Context(), "NO", "ONE").Err())
			},
			says: "READONLY", release: driver.ErrUnavailable, renew: driver.ErrUnavailable,
		},
		{
			name: "MASTERDOWN",
			enter: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "replica-serve-stale-data", "no").Err())
				must(t, admin.ReplicaOf(t.Context(), "127.0.0.1", "1").Err())
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ReplicaOf(t.Context(), "NO", "ONE").Err())
			},
			says: "MASTERDOWN", set: "READONLY", release: driver.ErrUnavailable, renew: driver.ErrUnavailable,
		},
		{
			name: "OOM",
			enter: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "maxmemory", "1").Err())
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "maxmemory", "0").Err())
			},
			says: "OOM",
		},
		{
			name: "MISCONF",
			enter: func(t *testing.T, s *server, admin *goredis.Client) {
				must(t, os.Mkdir(filepath.Join(testserver.NeedDir(t, s), "dump.rdb"), 0o755)) // so it cannot write that file
				must(t, admin.ConfigSet(t.Context(), "save", "3600 1").Err())
				must(t, admin.BgSave(t.Context()).Err())
				within(t, 5*time.Second, "the save to fail", func() bool {
					return redisconn.InfoField(admin.Info(t.Context(), "persistence").Val(), "rdb_last_bgsave_status") == "err"
				})
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "save", "").Err())
			},
			says: "MISCONF", release: driver.ErrUnavailable, renew: driver.ErrUnavailable,
		},
		{
			name: "NOREPLICAS",
			enter: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "min-replicas-to-write", "0").Err())
			},
			says: "NOREPLICAS", release: driver.ErrUnavailable, renew: driver.ErrUnavailable,
		},
		{
			name: "BUSY",
			enter: func(t *testing.T, s *server, admin *goredis.Client) {
				must(t, admin.ConfigSet(t.Context(), "busy-reply-threshold", "10").Err())
				go s.admin().Eval(context.Background(), "while true do end", nil)
				within(t, 5*time.Second, "the script to be slow", func() bool {
					return goredis.HasErrorPrefix(admin.Ping(t.Context()).Err(), "BUSY")
				})
			},
			leave: func(t *testing.T, _ *server, admin *goredis.Client) {
				must(t, admin.ScriptKill(t.Context()).Err())
				within(t, 5*time.Second, "the script to end", func() bool { return admin.Ping(t.Context()).Err() == nil })
			},
			says: "BUSY", release: driver.ErrUnavailable, renew: driver.ErrUnavailable,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := startServer(t)
			ctx, st, admin := t.Context(), openStore(t, s.url("")), s.admin()
			before, waits := st.lock(t, "before"), st.enqueue(t, "before")
			channel := st.channels + st.conn.Sub.Name
			messages := admin.Subscribe(ctx, channel)
			defer messages.Close()
			_, err := messages.ReceiveTimeout(ctx, 10*time.Second)
			must(t, err)

			c.enter(t, s, admin)
			st.contended.bucket("during").Store(0) // which "before" may share: the first must be a SET
			for _, says := range []string{cmp.Or(c.set, c.says), c.says} {
				during := st.claim("during")
				if err := during.Take(ctx); !errors.Is(err, driver.ErrUnavailable) || !strings.Contains(err.Error(), says) {
					t.Errorf("taken: %v", err)
				} else if during.State != driver.Gone {
					t.Errorf("it was turned away, and is to be cleaned up: %+v", during.Answer)
				}
				st.contended.add("during") // so the next is a script
			}
			if err := before.Renew(ctx); !errors.Is(err, c.renew) {
				t.Errorf("renewed: %v, want %v", err, c.renew)
			}
			if err := before.Free(ctx); !errors.Is(err, c.release) {
				t.Errorf("freed: %v, want %v", err, c.release)
			}
			c.leave(t, s, admin)
			after := st.lock(t, "during")
			must(t, after.Free(ctx))
			if c.release != nil {
				must(t, admin.Publish(ctx, channel, "after").Err())
				for text := ""; text != "after"; {
					m, err := messages.ReceiveTimeout(ctx, 10*time.Second)
					must(t, err)
					if text = m.(*goredis.Message).Payload; strings.Contains(text, waits.ID) {
						t.Errorf("a waiter was told %q of a lock that was not freed", text)
					}
				}
				must(t, before.Free(ctx))
			}
			waits.free(t)
			if left := residue(t, admin, "*"); len(left) > 0 {
				t.Errorf("left at the server: %q", left)
			}
		})
	}
}

func TestLoading(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--enable-debug-command", "yes", "--key-load-delay", "1000", "--loading-process-events-interval-bytes", "1024")
	ctx, st, admin := t.Context(), openStore(t, s.url("")), s.admin()
	must(t, admin.Do(ctx, "debug", "populate", 2000, "filler", 100).Err())
	must(t, admin.Save(ctx).Err())
	must(t, s.Kill())
	restarted := make(chan error, 1)
	go func() { restarted <- s.Restart() }()
	seen := false
	within(t, 30*time.Second, "the server to have loaded", func() bool {
		c := st.claim("n")
		err := c.Take(ctx)
		if err != nil && strings.Contains(err.Error(), "LOADING") {
			seen = true
			if !errors.Is(err, driver.ErrUnavailable) || c.State != driver.Gone {
				t.Errorf("%+v, %v", c.Answer, err)
			}
		}
		return err == nil
	})
	if !seen {
		t.Error("the server was never seen to load")
	}
	must(t, <-restarted)
}

func TestNoScript(t *testing.T) {
	s := startServer(t)
	ctx, admin := t.Context(), s.admin()
	s1, s2 := openStore(t, s.url("")), openStore(t, s.url(""))
	flush := func() { must(t, admin.ScriptFlush(ctx).Err()) }
	flush()
	c1 := s1.lock(t, "n")
	flush()
	c2 := s2.enqueue(t, "n")
	flush()
	must(t, c1.Renew(ctx))
	flush()
	must(t, c1.Free(ctx))
	flush()
	c2.takeOver(t)
	flush()
	must(t, c2.Free(ctx))
}

func TestWrongPassword(t *testing.T) {
	s := startServer(t, "--requirepass", "right")
	for url, says := range map[string]string{
		"redis://" + s.Addr():                    "authentication required",
		"redis://:S3CR3T@" + s.Addr():            "wrong user or password",
		"redis://somebody:S3CR3T@" + s.Addr():    "wrong user or password",
		"redis://:right@" + s.Addr() + "/999999": "DB index",
	} {
		_, err := expect.Open(t.Context(), url)
		if err == nil || !strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), s.Addr()) || strings.Contains(err.Error(), "S3CR3T") {
			t.Errorf("%s: %v", url, err)
		}
	}
	openStore(t, "redis://:right@"+s.Addr())
	openStore(t, "redis://default:right@"+s.Addr())
}

func TestPasswordChangedLater(t *testing.T) {
	s := startServer(t)
	ctx, st, admin := t.Context(), openStore(t, s.url("")), s.admin()
	must(t, admin.ConfigSet(ctx, "requirepass", "new").Err())
	must(t, admin.Do(ctx, "auth", "new").Err())
	admin.ClientKillByFilter(ctx, "type", "normal", "skipme", "yes")
	within(t, 5*time.Second, "the lost connections to be replaced", func() bool {
		c := st.claim("n")
		err := c.Take(ctx)
		if errors.Is(err, driver.ErrUnavailable) {
			return false
		}
		if err == nil || !strings.Contains(err.Error(), "authentication required") || c.State != driver.Gone {
			t.Errorf("%+v, %v", c.Answer, err)
		}
		return true
	})
}

// rights is what the package comment names.
var rights = []string{
	"+evalsha", "+eval", "+get", "+set", "+del", "+pttl", "+pexpire", "+time",
	"+zadd", "+zrem", "+zrange", "+zrank", "+hset", "+hget", "+hdel", "+publish", "+subscribe", "+info", "+wait",
}

func TestRights(t *testing.T) {
	s := startServer(t)
	admin := s.admin()
	user := func(name string, rules ...any) string {
		must(t, admin.Do(t.Context(), append([]any{"acl", "setuser", name, "reset", "on", ">pw", "~app:*", "&app:*"}, rules...)...).Err())
		return "redis://" + name + ":pw@" + s.Addr() + "?prefix=app:"
	}
	all := func(leaveOut string, more ...any) (rules []any) {
		for _, r := range rights {
			if r != leaveOut {
				rules = append(rules, r)
			}
		}
		return append(rules, more...)
	}
	t.Run("enough", func(t *testing.T) {
		url := user("enough", all("")...)
		lifeCycle(t, url, true)
		counted := user("counted", all("", "+incr")...) + "&fencing=counter"
		lifeCycle(t, counted, true)
	})
	for _, r := range rights {
		t.Run("without "+r, func(t *testing.T) {
			url := user("less", all(r)...)
			if r == "+wait" { // TestOpen_CheckCannotRun_IsRefused has a master with a replica
				lifeCycle(t, url, true)
				url += "&replicas=1"
			}
			b, err := expect.Open(t.Context(), url)
			if r == "+publish" || r == "+subscribe" {
				must(t, err)
				must(t, b.Close())
				lifeCycle(t, url, false) // it costs the wake-up only
				return
			}
			if err == nil || !strings.Contains(err.Error(), "rights") && !strings.Contains(err.Error(), "Rights") || !strings.Contains(strings.ToLower(err.Error()), r[1:]) {
				t.Errorf("%v", err)
			} else {
				t.Log(err)
			}
		})
	}
	t.Run("no channels", func(t *testing.T) {
		lifeCycle(t, user("mute", all("", "resetchannels")...), false)
	})
	t.Run("another prefix", func(t *testing.T) {
		url := user("elsewhere", all("")...)
		_, err := expect.Open(t.Context(), strings.Replace(url, "app:", "other:", 1))
		if err == nil {
			t.Error("opened with a prefix that the user may not touch")
		} else {
			t.Log(err)
		}
	})
	if left := residue(t, admin, "*"); len(left) > 1 || len(left) == 1 && left[0] != "app:token" {
		t.Errorf("left at the server: %q", left)
	}
}

// lifeCycle takes, waits, renews, hands over and releases.
func lifeCycle(t *testing.T, url string, told bool) {
	t.Helper()
	ctx := t.Context()
	c1, c2 := openStore(t, url).lock(t, "n"), openStore(t, url).claim("n")
	if told {
		c2.queue(t)
	} else {
		c2.Queue = true
		if err := c2.Take(ctx); !errors.Is(err, expect.ErrHeld) {
			t.Fatal(err)
		}
	}
	must(t, c1.Renew(ctx))
	must(t, c1.Free(ctx))
	if told {
		c2.takeOver(t)
	} else {
		c2.s.Wait(ctx, &c2.Claim.Claim) // which ends by itself
		must(t, c2.Take(ctx))
	}
	must(t, c2.Free(ctx))
}

func TestEviction(t *testing.T) {
	s := startServer(t, "--maxmemory", "100mb", "--maxmemory-policy", "volatile-ttl")
	ctx := t.Context()
	_, err := expect.Open(ctx, s.url(""))
	if !errors.Is(err, driver.ErrUnsupported) || !strings.Contains(err.Error(), "volatile-ttl") || !strings.Contains(err.Error(), "eviction=allow) skips this check, and allows two holders") {
		t.Errorf("by URL: %v", err)
	}
	client := s.admin()
	if _, err := New(ctx, client, Options{}); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("on a client: %v", err)
	}
	openStore(t, s.url("?eviction=allow"))
	onClient(t, client, Options{AllowEviction: true})

	// A server that is set up wrongly later is found at the next connection.
	must(t, client.ConfigSet(ctx, "maxmemory-policy", "noeviction").Err())
	ours, theirs := openStore(t, s.url("")), onClient(t, client, Options{})
	ours.lock(t, "n")
	busy := onClient(t, struct{ goredis.UniversalClient }{client}, Options{})
	busy.enqueue(t, "n")
	must(t, client.ConfigSet(ctx, "maxmemory-policy", "allkeys-lru").Err())
	for _, kind := range []string{"normal", "pubsub"} {
		client.ClientKillByFilter(ctx, "type", kind)
	}
	for what, st := range map[string]*store{"by URL": ours, "on a client": theirs, "on a wrapper": busy} {
		within(t, 10*time.Second, what+": the policy to be seen", func() bool {
			err := st.claim("n").Take(ctx)
			return errors.Is(err, driver.ErrUnsupported) && strings.Contains(err.Error(), "allkeys-lru")
		})
	}
}

// Managed servers lack some commands. INFO is needed only for the safety checks.
func TestRenamedCommands(t *testing.T) {
	lifeCycle(t, startServer(t, "--rename-command", "INFO", "").url("?"+noChecks), true)
	_, err := expect.Open(t.Context(), startServer(t, "--rename-command", "PEXPIRE", "").url(""))
	if err == nil || !strings.Contains(err.Error(), "refuses pexpire") {
		t.Errorf("without PEXPIRE: %v", err)
	}
	managed := startServer(t, "--rename-command", "CONFIG", "")
	if _, err := openStore(t, managed.url("")).Checkup(t.Context()); err != nil {
		t.Errorf("the check-up: %v", err)
	}
}

// A server repeats what it was sent if it does not know the command.
func TestPasswordOfAnUnknownCommand(t *testing.T) {
	s := startServer(t, "--rename-command", "HELLO", "", "--rename-command", "AUTH", "")
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Username: "u", Password: "S3CR3T"})
	defer client.Close()
	_, err := New(t.Context(), client, Options{})
	if err == nil || !strings.Contains(err.Error(), "unknown command 'auth'") || strings.Contains(err.Error(), "S3CR3T") {
		t.Errorf("%v", err)
	}
}

func TestTooManyClients(t *testing.T) {
	for _, cluster := range []bool{false, true} { // which have words of their own for it
		r := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Cluster: cluster, Args: []string{"--maxclients", "1"}})
		within(t, 10*time.Second, "the only connection", func() bool { return adminOf(t, r).Ping(t.Context()).Err() == nil })
		err := adminOf(t, r).Ping(t.Context()).Err()
		if err == nil || !errors.Is(redisconn.Explain(err), driver.ErrUnavailable) {
			t.Errorf("one client too many, cluster %t: %v", cluster, err)
		}
	}
}

func TestOpenNowhere(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	addr := l.Addr().String()
	l.Close()
	_, err = expect.Open(t.Context(), "redis://u:S3CR3T@"+addr)
	if !errors.Is(err, driver.ErrUnavailable) || !strings.Contains(err.Error(), addr) || strings.Contains(err.Error(), "S3CR3T") {
		t.Errorf("refused: %v", err)
	}
	var dials atomic.Int32
	client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	}})
	defer client.Close()
	if _, err := New(t.Context(), client, Options{}); !errors.Is(err, driver.ErrUnavailable) || dials.Load() != 1 {
		t.Errorf("a refused dial was tried %d times: %v", dials.Load(), err)
	}
}
