package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
)

// client is a process: a Locker, its connections and its callers.
type client struct {
	w      *World
	name   string
	links  []*link
	redis  []*goredis.Client
	locker lock.Locker
	alive  context.Context
	leave  context.CancelFunc
	began  time.Time

	mu      sync.Mutex
	stopped time.Time // until then it does nothing
	died    time.Time // when it was killed
	left    time.Time // when its callers had to leave
	closing time.Time // when its Close began
}

// open starts a client, or returns nil if the world ended before its servers
// answered.
func (w *World) open() *client {
	w.mu.Lock()
	n := len(w.clients)
	c := &client{w: w, name: fmt.Sprintf("c%d", n+1), began: time.Now()}
	w.clients = append(w.clients, c)
	w.mu.Unlock()
	c.alive, c.leave = context.WithCancel(w.over)
	context.AfterFunc(c.alive, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.left = time.Now()
	})
	for _, s := range w.servers {
		l := &link{client: c, server: s, conns: make(map[*conn]bool)}
		c.links = append(c.links, l)
		s.mu.Lock()
		s.links = append(s.links, l)
		s.mu.Unlock()
		c.redis = append(c.redis, dialling(l))
	}
	for {
		var err error
		if c.locker, err = c.openLocker(); err == nil {
			w.history.note("", "%s opens", c.name)
			return c
		}
		w.history.note("", "%s cannot open: %v", c.name, err)
		sleep(w.over, time.Second)
		if w.over.Err() != nil {
			return nil
		}
	}
}

func (c *client) isDead() bool { return !c.killed().IsZero() }

func (c *client) killed() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.died
}

func (c *client) isOpen() bool {
	_, closing := c.ends()
	return closing.IsZero()
}

// ends are the moments at which its callers' contexts ended and its Close began.
func (c *client) ends() (left, closing time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.left, c.closing
}

func (c *client) stoppedUntil() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stopped
}

// stop is what SIGSTOP and SIGCONT do to a process, as far as a simulation can:
// nothing comes in or goes out, reads do not time out, and callers do nothing
// new. The library's own timers go on.
func (c *client) stop(until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = later(c.stopped, until)
}

// awake waits while the client is stopped.
func (c *client) awake() {
	for {
		rest := time.Until(c.stoppedUntil())
		if rest <= 0 {
			return
		}
		time.Sleep(rest)
	}
}

// kill ends the process; its kernel still sends what was written.
func (c *client) kill() {
	c.mu.Lock()
	c.died = time.Now()
	c.mu.Unlock()
	for _, l := range c.links {
		l.each(func(cn *conn) { cn.Close() })
	}
	c.leave()
}

// shut closes the Locker while its callers are at work.
func (c *client) shut() {
	c.mu.Lock()
	again := !c.closing.IsZero()
	c.closing = time.Now()
	c.mu.Unlock()
	if again {
		return
	}
	defer func() {
		c.leave()
		for _, r := range c.redis {
			_ = r.Close()
		}
	}()
	if c.locker == nil {
		return
	}
	c.w.history.note("", "%s closes", c.name)
	began := time.Now()
	err := c.locker.Close()
	if took := time.Since(began); took > closeBound {
		c.w.fail(RuleClose, "", "Close of %s took %v", c.name, took)
	}
	c.w.history.note("", "%s has closed: %v", c.name, err)
}
