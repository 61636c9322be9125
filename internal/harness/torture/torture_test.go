//go:build unix

package torture

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	_ "github.com/interlock-go/lock/memory"
)

var must = expect.OK

func TestMain(m *testing.M) {
	driver.Register(openFlawed, "flawed")
	Client()
	expect.LongTestsByName()
	os.Exit(m.Run())
}

func run(t *testing.T, o Options) *Report {
	t.Helper()
	o.Seed = rand.Uint64()
	r, err := Run(t.Context(), o)
	must(t, err)
	var text strings.Builder
	must(t, r.Write(&text))
	t.Log("\n" + text.String())
	return r
}

// Five seconds on each store that starts at once. The soak runs for longer.
func TestStores(t *testing.T) {
	redis := testserver.NeedRedis(t, testserver.RedisOptions{})
	for name, url := range map[string]string{
		"memory": "memory://torture", "file": "file://" + t.TempDir(), "redis": redis.URL() + "?fencing=counter",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := run(t, Options{URL: url, For: 5 * time.Second, TTL: time.Second})
			if len(r.Violations) > 0 {
				t.Error("there are violations")
			}
			if r.Store != name || r.Grants < 20 || len(r.Faults) == 0 || r.Guarded.Added == 0 {
				t.Errorf("too little was done: %+v", r)
			}
		})
	}
}

// What was seen is judged though nobody can look what is left.
func TestServerGoneAtTheEnd_Long(t *testing.T) {
	t.Parallel()
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	c := goredis.NewClient(&goredis.Options{Addr: redis.Addr()})
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() {
		defer cancel()
		for c.DBSize(ctx).Val() == 0 && ctx.Err() == nil { // nobody has a lock yet
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		if err := redis.Kill(); err != nil {
			t.Error(err)
		}
	}()
	r, err := Run(ctx, Options{URL: redis.URL(), For: time.Minute, TTL: 500 * time.Millisecond})
	if r == nil || r.Grants == 0 || !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%+v, %v; want a report, and that nobody could look", r, err)
	}
}

// flawed is a store in memory with one flaw, of flawed://FLAW.
type flawed struct {
	*memstore.Store
	flaw string
}

// One store for all Lockers of a process.
var (
	inMemory = memstore.New()
	holders  sync.Map // by name: what frees the last holder's lock
)

func openFlawed(_ context.Context, u *driver.URL) (driver.Store, error) {
	return &flawed{inMemory, u.Hosts[0]}, nil
}

func (s *flawed) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		asked := *c
		take, now := c.Op == driver.Take, rand.IntN(20) == 0
		switch {
		case s.flaw == "panics" && c.Op == driver.Free:
			panic(strings.Repeat("a stack\n", 50_000))
		case s.flaw == "grants-a-held-lock" && take && c.Others == 0 && now:
			c.Name += c.ID
		case s.flaw == "frees-anothers" && c.Op == driver.Free:
			s.freeWhoeverHas(ctx, c)
		case s.flaw == "ends-too-soon" && c.Op != driver.Free:
			c.TTL /= 2
		case s.flaw == "reader-beside-writer" && take && strings.HasSuffix(c.Name, "shared"):
			c.Others = driver.Any
		case s.flaw == "one-slot-too-many" && take && c.Others > 0 && c.Others < driver.Any:
			c.Others++
		case s.flaw == "keeps-what-was-released" && c.Op == driver.Free && now:
			c.Op, c.TTL = driver.Renew, time.Hour
		}
		s.Store.Do(ctx, []*driver.Claim{c})
		c.Op, c.Name, c.TTL, c.Others = asked.Op, asked.Name, asked.TTL, asked.Others
		if c.Op == driver.Free && c.State == driver.Granted && c.Keep == 0 {
			c.Answer = driver.Answer{State: driver.Gone}
		}
		if s.flaw == "slots-of-one-number" {
			c.Slot = 1
		}
		if take && c.State == driver.Granted {
			if s.flaw == "token-goes-back" && now {
				c.Token = 1
			}
			holders.Store(c.Name, driver.Claim{Op: driver.Free, Name: c.Name, ID: c.ID})
		}
	}
}

// freeWhoeverHas is a DEL that does not look whose lock it is.
func (s *flawed) freeWhoeverHas(ctx context.Context, c *driver.Claim) {
	if last, ok := holders.Load(c.Name); ok {
		if holder := last.(driver.Claim); holder.ID != c.ID {
			s.Store.Do(ctx, []*driver.Claim{&holder})
		}
	}
}

// A broken store is convicted of what is wrong with it, and of nothing else.
func TestConvicts_Long(t *testing.T) {
	for flaw, says := range map[string]string{
		"grants-a-held-lock":      "had 2 holders",
		"frees-anothers":          "had 2 holders",
		"ends-too-soon":           "notified of the loss too late",
		"reader-beside-writer":    "as a reader",
		"one-slot-too-many":       "had 4 holders",
		"slots-of-one-number":     "as slot 0 of 3 overlaps",
		"token-goes-back":         "token 1 was issued after",
		"keeps-what-was-released": "was free for",
	} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			var r *Report
			for last := 2 * time.Second; last <= 16*time.Second; last *= 2 {
				r = run(t, Options{URL: "flawed://" + flaw, For: last, TTL: 500 * time.Millisecond, oneProcess: true, peaceful: true})
				if len(r.Violations) > 0 {
					break
				}
			}
			if !slices.ContainsFunc(r.Violations, func(v Violation) bool { return strings.Contains(v.What, says) }) {
				t.Fatalf("not convicted: no violation says %q", says)
			}
			for _, v := range r.Violations {
				// Of two holders, the later may be done before the earlier learns of its grant.
				overtaken := flaw != "keeps-what-was-released" && strings.Contains(v.What, "was issued after")
				if !strings.Contains(v.What, says) && !strings.Contains(v.What, "holders") && !overtaken {
					t.Errorf("convicted of something else: %s", v.What)
				}
			}
			var page bytes.Buffer
			must(t, r.WritePage(&page))
			if !strings.Contains(page.String(), "VIOLATION") || strings.Contains(page.String(), "src=") {
				t.Error("the page does not tell of the violation, or needs something from elsewhere")
			}
		})
	}
}

// A client that panics is found, even if its stacks are long.
func TestPanic(t *testing.T) {
	t.Parallel()
	r := run(t, Options{URL: "flawed://panics", For: time.Second, TTL: 500 * time.Millisecond, oneProcess: true, peaceful: true})
	if !slices.ContainsFunc(r.Violations, func(v Violation) bool { return strings.Contains(v.What, "crashed: panic: a stack") }) {
		t.Error("no violation tells of the panic")
	}
}

// A call that does not end with its ctx is told by the client that made it.
func TestWatch(t *testing.T) {
	for _, c := range []struct {
		after time.Duration // the end of ctx
		told  bool
	}{{promptness / 2, false}, {2 * promptness, true}} {
		virtualtime.Test(t, func(t *testing.T) {
			var said bytes.Buffer
			w := &client{out: json.NewEncoder(&said)}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			w.watch("Acquire", ctx.Done(), func() { time.Sleep(time.Minute + c.after) })
			synctest.Wait()
			if told := strings.Contains(said.String(), "Acquire had not returned"); told != c.told {
				t.Errorf("a call of %v after its ctx: told %v, said %q", c.after, told, said.String())
			}
		})
	}
}

func TestLeft(t *testing.T) {
	l, err := lock.Open(t.Context(), "memory://left")
	must(t, err)
	defer l.Close()
	st := newStorm(Options{TTL: 100 * time.Millisecond}, l.Guarantees())
	st.history.holds = []*hold{{name: "a"}, {name: "b"}}
	_, err = l.Acquire(expect.Context(t), st.prefix+"b")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	found, err := st.left(ctx, l)
	must(t, err)
	if len(found) != 1 || !strings.Contains(found[0].What, "b is still held") {
		t.Errorf("%+v, want one that b is held", found)
	}
}

func TestAddress(t *testing.T) {
	for url, want := range map[string]string{
		"redis://user:p%40ss@db-1?fencing=counter": "redis://user:p%40ss@SERVER?fencing=counter",
		"redlock://a:1,b:2,c/x":                    "redlock://SERVER,SERVER,SERVER/x",
		"redlock://:p@a:1,u:q@b,:@c/1":             "redlock://:p@SERVER,u:q@SERVER,:@SERVER/1",
		"\uFEFF'VALKEY://a?password=p'\r\n":        "VALKEY://SERVER?password=p",
		"zk://a,[::1]:2/x":                         "zk://SERVER,SERVER/x",
		"mariadb://u:p@tcp(a:1)/db?tls=false":      "mariadb://u:p@SERVER/db?tls=false",
		"s3://k:s@b/f?endpoint=http://a:1&ttl=5s":  "s3://k:s@b/f?endpoint=http://SERVER&ttl=5s",
		"s3://b?endpoint=http%3A%2F%2Fa%2Fs3":      "s3://b?endpoint=http://SERVER%2Fs3",
		"zk://a?sasl=gssapi&server_principal=zk/b": "zk://SERVER?sasl=gssapi&server_principal=zk/b",
		"mongodb://u:p@a/db?tls=false":             "mongodb://u:p@SERVER/db?tls=false",
		"mongodb://a/?replicaSet=r&connect=direct": "mongodb://SERVER/?replicaSet=r&connect=direct",
		"mongodb://a:1/?directconnection=true":     "mongodb://SERVER/?directconnection=true",
		"rediss://a:1":                             "rediss://a:1",
		"redis://a:1,b:2":                          "redis://a:1,b:2",
		"file:///tmp/x":                            "file:///tmp/x",
		"memory://x":                               "memory://x",
	} {
		got, proxies, err := addressOf(url).through()
		must(t, err)
		for _, p := range proxies {
			got = strings.Replace(got, p.Addr(), "SERVER", 1)
			p.Close()
		}
		if got != want {
			t.Errorf("%s goes through %s, want %s", url, got, want)
		}
	}
}

func TestAddressThatCannotBeProxied(t *testing.T) {
	t.Setenv("PGPORT", "1")
	for _, url := range []string{
		"unix:///run/redis.sock", "valkeys://a", "valkey://a,b", "redis://a?addr=b:1", "redis://a?master_name=m",
		"mysql://u@unix(/run/my.sock)/db", "mysql://a?tls=true", "mysql://a?ssl-mode=VERIFY_IDENTITY",
		"postgres://%2Frun/db", "postgres:///db?host=/run", "postgres://a:1?port=2", "postgres://a/db", "postgres://a:1?sslmode=verify-full",
		"s3://b/f", "s3://b?endpoint=https://a", "s3://b?endpoint=http://a&path_style=false",
		"zk://a?sasl=gssapi",
		"mongodb+srv://a/db", "mongodb://a,b/db", "mongodb://a/?replicaset=r", "mongodb://a/?tlsCAFile=ca", "mongodb://%2Frun%2Fm.sock/db",
	} {
		if a := addressOf(url); a.before != url || a.servers != nil || a.why == "" {
			t.Errorf("%s: got %+v, want it unchanged, with a reason", url, a)
		}
	}
}
