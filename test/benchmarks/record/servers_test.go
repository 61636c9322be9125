package record

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// tried tells how a failure looks to a caller who does not wait.
func (u *user) tried() outcome {
	t, ok := u.client.(trier)
	if !ok {
		return differs("no try-lock")
	}
	var held bool
	ctx, cancel := context.WithTimeout(u.c.t.Context(), slack)
	defer cancel()
	err := bounded(2*slack, func() (err error) {
		_, held, err = t.try(ctx, u.c.name())
		return err
	})
	u.c.say("%s is told: %v", u.name, err)
	switch {
	case err == nil:
		return breaks("it is given the lock")
	case errors.Is(err, errNotBack):
		return breaks("the call does not return")
	case held:
		return breaks("yes")
	default:
		return holds("no")
	}
}

func outage(c *cell) outcome {
	a := c.user("A", long)
	a.network(faultproxy.Refuse)
	for _, p := range a.proxies {
		p.Cut()
	}
	c.say("the server is away")
	return a.tried()
}

// changed has the client of a free lock come back to a server that has changed.
func (c *cell) changed(args ...any) outcome {
	r := c.redis(testserver.RedisOptions{})
	a := c.user("A", long)
	c.redisDo(r, args...)
	a.proxies[0].Cut()
	c.say("%v", args)
	return a.tried()
}

func password(c *cell) outcome { return c.changed("CONFIG", "SET", "requirepass", "another") }

func replica(c *cell) outcome {
	return c.changed("REPLICAOF", "127.0.0.1", "1")
}

// after does something to the server while a lock is held, which is then released.
func (c *cell) after(args ...any) outcome {
	r := c.redis(testserver.RedisOptions{})
	a := c.user("A", long)
	h := a.have()
	c.redisDo(r, args...)
	c.say("%v", args)
	a.release(c.t.Context(), h)
	time.Sleep(time.Second / 2)
	if left, err := a.c.held(r); err != nil {
		c.t.Fatal(err)
	} else if left {
		return breaks("no")
	}
	return holds("yes")
}

// held tells whether a key of the lock is there.
func (c *cell) held(r *testserver.Redis) (bool, error) {
	client := goredis.NewClient(&goredis.Options{Addr: r.Addr()})
	defer client.Close()
	keys, err := client.Keys(c.t.Context(), "*"+c.name()+"*").Result()
	c.say("the server has %q", keys)
	return len(keys) > 0, err
}

func full(c *cell) outcome        { return c.after("CONFIG", "SET", "maxmemory", "1") }
func scriptFlush(c *cell) outcome { return c.after("SCRIPT", "FLUSH") }

// forgotten has the store forget a lock just after it was taken or renewed, and another
// take it.
func (c *cell) forgotten(forget func() *user) outcome {
	a := c.user("A", 3*short)
	tr := a.watch(a.have())
	b := forget()
	h, err := b.take(6 * short)
	if err != nil {
		return breaks("still locked")
	}
	granted := time.Now()
	b.watch(h)
	return tr.overlap(granted)
}

func restart(c *cell) outcome {
	r := c.redis(testserver.RedisOptions{})
	b := c.user("B", long)
	return c.forgotten(func() *user {
		if err := errors.Join(r.Kill(), r.Restart()); err != nil {
			c.t.Fatal(err)
		}
		c.say("the server is back, and empty")
		return b
	})
}

func failOver(c *cell) outcome {
	master := c.redis(testserver.RedisOptions{})
	standby := testserver.NeedRedis(c.t, testserver.RedisOptions{ReplicaOf: master})
	c.redisDo(standby, "REPLICAOF", "127.0.0.1", "1") // it has lost its master, and will not have the lock
	return c.forgotten(func() *user {
		if err := master.Kill(); err != nil {
			c.t.Fatal(err)
		}
		c.redisDo(standby, "REPLICAOF", "NO", "ONE")
		c.say("the master has died, and its replica is promoted")
		c.place.addrs = []string{standby.Addr()}
		return c.user("B", long)
	})
}

func clock(c *cell) outcome {
	r := c.redis(testserver.RedisOptions{FakeClock: true})
	b := c.user("B", long)
	return c.forgotten(func() *user {
		if err := r.Jump(time.Minute); err != nil {
			c.t.Fatal(err)
		}
		c.say("the server's clock is a minute ahead")
		return b
	})
}

func eviction(c *cell) outcome {
	r := c.redis(testserver.RedisOptions{Args: []string{"--maxmemory", "5mb", "--maxmemory-policy", "volatile-ttl"}})
	a, err := c.open("A", long)
	if err != nil {
		c.say("%v", err)
		return holds("refused at Open")
	}
	b := c.user("B", long)
	a.have()
	client := goredis.NewClient(&goredis.Options{Addr: r.Addr()})
	defer client.Close()
	for i := range 200 { // as a cache does
		client.Set(c.t.Context(), fmt.Sprint("page:", i), strings.Repeat("x", 100_000), time.Hour)
	}
	if _, err := b.take(slack); err != nil {
		return holds("yes")
	}
	return breaks("no")
}

// three are the cell's own servers.
func (c *cell) three(o testserver.RedisOptions) (all []*testserver.Redis) {
	o.Own = true
	c.place.addrs = nil
	for range 3 {
		r := testserver.NeedRedis(c.t, o)
		all, c.place.addrs = append(all, r), append(c.place.addrs, r.Addr())
	}
	return all
}

func oneFrozen(c *cell) outcome {
	a := c.user("A", long)
	a.proxies[2].SetMode(faultproxy.Blackhole)
	c.say("one server is silent")
	began := time.Now()
	a.have()
	if took := time.Since(began); took > time.Second {
		return breaks("slow", about(took))
	}
	return holds("fast", about(time.Since(began)))
}

// majority has A take the lock on two of three servers, and B want it when another two
// seem to be free.
func (c *cell) majority(o testserver.RedisOptions, spoil func(*testserver.Redis) error) outcome {
	all := c.three(o)
	const ttl = 8 * time.Second
	a, b := c.user("A", ttl), c.user("B", ttl)
	a.proxies[2].SetMode(faultproxy.Refuse)
	a.proxies[2].Cut()
	tr := a.watch(a.have())
	if err := spoil(all[1]); err != nil {
		c.t.Fatal(err)
	}
	a.c.say("the second server has lost the lock, and the third is back")
	h, err := b.take(2 * slack)
	if err != nil {
		return holds("yes: nobody else has it")
	}
	granted := time.Now()
	b.watch(h)
	return tr.overlap(granted)
}

func oneEmptied(c *cell) outcome {
	return c.majority(testserver.RedisOptions{}, func(r *testserver.Redis) error { return errors.Join(r.Kill(), r.Restart()) })
}

func oneClock(c *cell) outcome {
	return c.majority(testserver.RedisOptions{FakeClock: true}, func(r *testserver.Redis) error {
		defer time.Sleep(time.Second / 2) // expiry follows
		return r.Jump(time.Minute)
	})
}

func twoAway(c *cell) outcome {
	a := c.user("A", long)
	for _, p := range a.proxies[1:] {
		p.SetMode(faultproxy.Refuse)
		p.Cut()
	}
	if _, err := a.take(time.Second); err == nil {
		return breaks("yes")
	}
	return holds("no")
}

func ownKey(c *cell) outcome {
	client := goredis.NewClient(&goredis.Options{Addr: c.place.addrs[0]})
	defer client.Close()
	if err := client.Set(c.t.Context(), c.name(), "17", 0).Err(); err != nil {
		c.t.Fatal(err)
	}
	if _, err := c.user("A", short).take(short + slack); err != nil {
		return differs("no")
	}
	return holds("yes")
}

func stray(c *cell) outcome {
	a := c.user("A", long)
	h := a.have()
	for _, e := range c.entries() {
		if e.ends {
			if err := c.store.put(c.t.Context(), c.place, path.Dir(e.key)+"/stray"); err != nil {
				c.t.Fatal(err)
			}
			c.say("there is %s/stray", path.Dir(e.key))
		}
	}
	a.release(c.t.Context(), h)
	if _, err := c.user("B", short).take(short + slack); err != nil {
		return breaks("no")
	}
	return holds("yes")
}

func waiterRemoved(c *cell) outcome {
	a, b, d := c.user("A", long), c.user("B", long), c.user("C", long)
	h := a.have()
	got := make(chan string, 2)
	for _, u := range []*user{b, d} {
		go func() {
			if _, err := u.take(4 * slack); err == nil {
				got <- u.name
			}
		}()
		time.Sleep(time.Second / 2)
	}
	var queue []entry
	for _, e := range c.entries() {
		if e.ends {
			queue = append(queue, e)
		}
	}
	if len(queue) != 3 {
		c.t.Fatalf("the store has %v for a holder and two waiters", queue)
	}
	c.delete(queue[1])
	c.say("%s, the first waiter's, is deleted", queue[1].key)
	select {
	case who := <-got:
		return breaks("yes, before: " + who)
	case <-time.After(time.Second / 2):
	}
	a.release(c.t.Context(), h)
	select {
	case <-got:
	case <-time.After(slack):
		return breaks("nobody has it")
	}
	select {
	case <-got:
		return breaks("yes")
	case <-time.After(time.Second):
		return holds("no")
	}
}

func remains(c *cell) outcome {
	a := c.user("A", short)
	for i := range 20 {
		h, err := a.takeNamed(fmt.Sprint(c.name(), ".", i), 10*time.Second)
		if err != nil {
			return breaks("a free lock is not given")
		}
		a.release(c.t.Context(), h)
	}
	a.close()
	time.Sleep(short + slack)
	if n := len(c.entries()); n >= 20 {
		return breaks("one node per name")
	} else if n > 0 {
		return differs("some entries", fmt.Sprint(n))
	}
	return holds("nothing")
}

func distant(c *cell) outcome {
	a, err := c.open("A", long)
	if err != nil {
		c.t.Fatal(err)
	}
	a.network(faultproxy.Delay(25 * time.Millisecond))
	c.say("an answer takes 50 ms")
	if _, err := a.take(2 * slack); err != nil {
		return breaks("no")
	}
	return holds("yes")
}

func pooler(c *cell) outcome {
	b := testserver.NeedPgBouncer(c.t, c.place.postgres, "transaction")
	at, err := url.Parse(b.URL())
	if err != nil {
		c.t.Fatal(err)
	}
	c.place.addrs = []string{at.Host}
	a, err := c.open("A", long)
	if err == nil {
		_, err = a.take(slack)
	}
	if err != nil {
		c.say("%v", err)
		return holds("refused at Open")
	}
	if _, err := c.user("B", long).take(slack); err == nil {
		return breaks("no")
	}
	return holds("yes")
}

func sessions(c *cell) outcome {
	c.alone()
	a := c.user("A", long)
	for i := range 10 {
		if _, err := a.takeNamed(fmt.Sprint(c.name(), i), 10*time.Second); err != nil {
			return breaks("a free lock is not given")
		}
	}
	n := c.pgMust("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid != pg_backend_pid()")
	if n >= 10 {
		return differs("one for each lock")
	}
	return holds("few", fmt.Sprint(n))
}

func index(c *cell) outcome {
	c.alone()
	c.pgMust("CREATE TABLE stock (sku text)")
	a, b := c.user("A", long), c.user("B", long)
	a.have()
	go b.take(4 * slack)
	time.Sleep(time.Second / 2)
	began := time.Now()
	err := bounded(2*slack, func() error {
		_, err := c.pgDo("CREATE INDEX CONCURRENTLY ON stock (sku)")
		return err
	})
	c.say("the index: %v", err)
	if err != nil {
		return breaks("no")
	}
	return holds("yes", about(time.Since(began)))
}

func databases(c *cell) outcome {
	c.user("A", long).have()
	c.alone()
	if _, err := c.user("B", long).take(time.Second); err == nil {
		return differs("no")
	}
	return holds("yes")
}
