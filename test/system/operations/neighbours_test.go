//go:build linux

package operations

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// The orders that arrive beside a fault.
const (
	articles     = 12
	largestOrder = 3
	orderGap     = 100 * time.Millisecond
	orderWork    = 5 * time.Millisecond
	orderWait    = 2 * time.Second

	// leastServed is the percentage of the unrelated orders that must succeed.
	leastServed = 95
)

func init() {
	define(Action{Operation: StuckHolder, On: everywhere, Takes: 20 * time.Second, Timed: true, Do: keepOneArticle})

	lacks(everywhere, "The set-up has no replica that takes part in a lock.", SickReplica)
	define(
		Action{Operation: SickReplica, On: named("redis-sentinel", "redis-cluster"), Takes: 30 * time.Second, Timed: true, Do: func(c *Cell) {
			replica := redisAdmin(c).Replicas[0]
			c.BesideOrders(nil, func() {
				c.Must(replica.Kill())
				time.Sleep(shortOutage / 2)
				c.Must(replica.Restart())
				time.Sleep(shortOutage / 2)
			})
			redisAwaitInfo(c, replica, "master_link_status:up")
		}},
		Action{Operation: SickReplica, Variant: "shard", On: named("redis-cluster"), Takes: 30 * time.Second, Timed: true, Do: pauseOneShard},
		Action{Operation: SickReplica, On: named("redlock"), Takes: 30 * time.Second, Timed: true, Do: func(c *Cell) {
			pauseBesideOrders(c, c.Store.Servers[0], shortOutage, nil)
		}},
		Action{Operation: SickReplica, On: named("etcd-cluster"), Takes: 30 * time.Second, Timed: true, Do: func(c *Cell) {
			admin := etcdOf(c).Client(c)
			_, follower := etcdRoles(c, admin)
			c.Must(admin.Close())
			pauseBesideOrders(c, etcdServer(c, follower), shortOutage, nil)
		}},
		Action{Operation: SickReplica, On: named("zookeeper-cluster"), Takes: time.Minute, Timed: true, Do: func(c *Cell) {
			pauseBesideOrders(c, serverOtherThan(c, zooKeeperLeader(c).Addr()), 3*shortOutage, nil) // its Lockers need over 2 s to move
		}},
		Action{Operation: SickReplica, On: named("mongodb-replica-set"), Takes: 30 * time.Second, Timed: true, Do: func(c *Cell) {
			pauseBesideOrders(c, serverOtherThan(c, mongoPrimary(c).Addr()), shortOutage, nil)
		}},
	)
}

func article(i int) string { return fmt.Sprintf("article-%02d", i) }

// keepOneArticle holds an article that most carts would wait for with earlier ones.
func keepOneArticle(c *Cell) {
	stuck := article(articles - 2)
	h, err := c.Holder.Acquire(c.Bounded(), stuck)
	c.Must(err)
	c.BesideOrders([]string{stuck}, func() { time.Sleep(shortOutage) })
	c.Must(h.Release(c.Bounded()))
}

// pauseOneShard pauses a master for less than the Cluster's timeout, so that no replica replaces it.
func pauseOneShard(c *Cell) {
	master := redisAdmin(c).Masters[0]
	client := redisClient(c, master)
	var sick []string
	for i := range articles {
		c.Must(lock.Do(c.Bounded(), c.Holder, article(i), func(ctx context.Context, h *lock.Handle) error {
			keys, err := client.Keys(ctx, "*"+h.Name()+"*").Result()
			if len(keys) > 0 {
				sick = append(sick, h.Name())
			}
			return err
		}))
	}
	if len(sick) == 0 {
		c.problem("the shard has no article")
	}
	pauseBesideOrders(c, master, shortOutage, sick)
}

func serverOtherThan(c *Cell, addr string) catalog.Server {
	return c.Store.Servers[slices.IndexFunc(c.Store.Servers, func(s catalog.Server) bool { return s.Addr() != addr })]
}

func pauseBesideOrders(c *Cell, server catalog.Server, d time.Duration, sick []string) {
	c.BesideOrders(sick, func() {
		c.Note("%s is paused", server.Addr())
		c.Must(server.Pause())
		time.Sleep(d)
		c.Must(server.Resume())
	})
}

// BesideOrders runs fault while orders of several articles arrive by the clock, at the holder's Locker
// and at the rival's. The fault may block the names in sick. If the other orders suffer, the outcome is
// OthersSuffer.
func (c *Cell) BesideOrders(sick []string, fault func()) {
	c.Helper()
	if !c.action.Timed {
		c.Fatal("an action with orders must be Timed")
	}
	var (
		mu        sync.Mutex
		unrelated int
		failures  []error
		orders    sync.WaitGroup
	)
	place := func(l lock.Locker, cart []string) {
		err := lock.DoAll(c.Context(), l, cart, func(context.Context, lock.Handles) error {
			time.Sleep(orderWork)
			return nil
		}, lock.MaxWait(orderWait))
		if slices.ContainsFunc(cart, func(name string) bool { return slices.Contains(sick, name) }) {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		unrelated++
		if err != nil {
			failures = append(failures, err)
		}
	}
	shop, closeShop := context.WithCancel(c.Context())
	defer closeShop()
	asApplication(func() {
		orders.Go(func() {
			random := rand.New(rand.NewPCG(1, 2))
			for ; shop.Err() == nil; time.Sleep(orderGap) {
				l := []lock.Locker{c.Holder, c.Rival}[random.IntN(2)]
				cart := drawCart(random, sick)
				orders.Go(func() { place(l, cart) })
			}
		})
	})
	fault()
	closeShop()
	orders.Wait()
	c.Note("%d of %d unrelated orders have failed", len(failures), unrelated)
	if unrelated == 0 {
		c.problem("no unrelated order has arrived")
	} else if 100*(unrelated-len(failures)) < leastServed*unrelated {
		c.observe(observation{outcome: OthersSuffer, detail: fmt.Sprintf("%d of %d, the first with: %v", len(failures), unrelated, failures[0])})
	}
}

// drawCart returns some articles. One cart in four gets one of the sick names too.
func drawCart(random *rand.Rand, sick []string) (cart []string) {
	for range 1 + random.IntN(largestOrder) {
		cart = append(cart, article(random.IntN(articles)))
	}
	if len(sick) > 0 && random.IntN(4) == 0 {
		cart = append(cart, sick[random.IntN(len(sick))])
	}
	return cart
}
