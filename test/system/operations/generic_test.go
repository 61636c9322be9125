//go:build linux

package operations

import (
	"net"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

const (
	// longOutage outlasts a connection lifetime of a minute, and then the TTL.
	longOutage = 95 * time.Second
	// shortOutage is less than half the TTL, which every held lock survives.
	shortOutage = 12 * time.Second
	// followTimeout is the time within which a host name that moved is followed.
	followTimeout = 15 * time.Second
)

var (
	serverless = named("file", "sqlite-table")
	networked  = Selector(everywhere).but(serverless)
)

func init() {
	lacks(serverless, "The store has no server.", Restart, SilentMember, Stall, DNSOutage, NameMoves, NoConnections)
	define(
		Action{Operation: Restart, On: networked, Takes: 40 * time.Second, Do: restartEach},
		Action{Operation: SilentMember, On: networked, Takes: time.Minute, Do: pauseEach},
		Action{Operation: Stall, On: networked, Takes: 30 * time.Second, Routed: true, Do: stall},
		Action{Operation: DNSOutage, On: networked, Takes: longOutage + 15*time.Second, Routed: true, Do: failDNS},
		Action{Operation: NameMoves, On: networked, Takes: 40 * time.Second, Routed: true, Do: moveNames},
		Action{Operation: NoConnections, On: networked, Takes: longOutage, Routed: true, Do: refuseConnections},
	)
}

func restartEach(c *Cell) {
	for _, server := range c.Store.Servers {
		c.Note("%s restarts", server.Addr())
		began := time.Now()
		c.Must(server.Restart())
		if named("zookeeper")(c.setup) { // on a busy machine, the JVM can take 20 s to start
			c.AllowLossIfLong("the restart", time.Since(began))
		}
		c.AwaitRenewals()
	}
}

func pauseEach(c *Cell) { pauseEachThen(c, func() {}) }

// pauseEachThen expects three or more servers to stand in for each other. It calls resumed after each.
func pauseEachThen(c *Cell, resumed func()) {
	for _, server := range c.Store.Servers {
		c.Note("%s is paused", server.Addr())
		c.Must(server.Pause())
		if len(c.Store.Servers) < 3 {
			time.Sleep(shortOutage)
		} else {
			c.AwaitRenewals()
			c.CheckNewLocks()
		}
		c.Must(server.Resume())
		c.AwaitRenewals()
		resumed()
	}
}

// stall begins shortly before the locks that were acquired last are due for renewal.
func stall(c *Cell) {
	time.Sleep(lock.DefaultTTL / 4)
	c.Note("the network stalls")
	c.eachRoute(func(r *route) { r.link.SetMode(faultproxy.Delay(shortOutage)) })
	time.Sleep(shortOutage)
	c.eachRoute(func(r *route) { r.link.SetMode(faultproxy.Pass) })
	c.Note("the stall is over")
	c.AwaitRenewals()
}

func failDNS(c *Cell) {
	c.eachRoute(func(r *route) { dns.Fail(r.host) })
	time.Sleep(longOutage)
	c.CheckKept()
	c.Note("all connections are reset")
	c.eachRoute(func(r *route) { r.proxy.Cut(); r.direct.Cut() })
	c.AwaitRenewals()
	c.CheckOpenLockers()
	c.eachRoute(func(r *route) {
		ip, _, err := net.SplitHostPort(r.proxy.Addr())
		c.Must(err)
		dns.Set(r.host, ip)
	})
}

func moveNames(c *Cell) {
	if onPage("sqltable")(c.setup) {
		// The idle Locker logs its spare connections out after 30 s, which would count as requests.
		time.Sleep(30*time.Second - followTimeout)
	}
	var old, current []*faultproxy.Proxy
	c.eachRoute(func(r *route) {
		old = append(old, c.Move(r.server, r.server))
		current = append(current, r.proxy)
	})
	time.Sleep(followTimeout)
	if countRequests(current) == 0 {
		c.problem("no Locker used the new address within %v", followTimeout)
	}
	before := countRequests(old)
	time.Sleep(lock.DefaultTTL/3 + time.Second) // every held lock is renewed
	if countRequests(old) > before {
		c.observe(observation{outcome: OldAddress, detail: "it got requests more than " + followTimeout.String() + " after the move"})
	}
	c.Note("the old addresses stop answering")
	for _, proxy := range old {
		proxy.SetMode(faultproxy.Blackhole)
	}
	c.AwaitRenewals()
}

func countRequests(proxies []*faultproxy.Proxy) (n int64) {
	for _, proxy := range proxies {
		n += proxy.Requests()
	}
	return n
}

func refuseConnections(c *Cell) {
	c.setMode(faultproxy.Refuse)
	time.Sleep(longOutage)
	c.setMode(faultproxy.Pass)
}
