package sim

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
)

// TestRedlockMutants runs each script on the real store, which must keep all rules, and on a
// mutant, which must break the given one.
func TestRedlockMutants(t *testing.T) {
	for name, c := range map[string]struct {
		script func(*World)
		mutant Mutant
		rule   Rule
	}{
		"unconditional write-back": {loseLockBeforeWriteBack, Mutant{"return 0 -- another may", "return 1 --"}, RuleToken},
		"no write-back":            {rotateMajorities, Mutant{"if token > last then", "if false then"}, RuleToken},
		"writer joins readers":     {overlapReaders, Mutant{"joins = reader and shared", "joins = shared"}, RuleOne},
		"readers pass a writer":    {overlapReaders, Mutant{"(not writer or queues", "(true or queues"}, RuleReach},
	} {
		t.Run(name, func(t *testing.T) {
			script := func(w *World) {
				w.counts = true
				c.script(w)
			}
			o := Options{Servers: 3, Lines: 40}
			if r := runScript(t, 2, o, script); r.Failure != nil {
				t.Error(r.Failure)
			}
			o.Mutant = c.mutant
			if r := runScript(t, 2, o, script); r.Failure == nil || r.Failure.Rule != c.rule {
				t.Errorf("the mutant must break the rule %q, got: %v", c.rule, r.Failure)
			}
		})
	}
}

// The client puts the time into tokens, so no mutant of a script can leave it out.
func TestRedlockToken_ServersAreWiped(t *testing.T) {
	r := runScript(t, 2, Options{Servers: 3, Lines: 40}, func(w *World) {
		w.counts = true
		wipeServers(w)
	})
	if r.Failure != nil {
		t.Error(r.Failure)
	}
}

func TestRedlockToken_FreeLock_TakesOneRoundTrip(t *testing.T) {
	r := runScript(t, 2, Options{Servers: 3, Lines: 40}, func(w *World) {
		w.counts = true
		c := w.open()
		const oneWay = 40 * time.Millisecond
		for _, l := range c.links {
			l.lengthen(oneWay)
		}
		c.cycle() // makes the connections
		time.Sleep(time.Second)
		began := time.Now()
		token, _ := c.acquire(time.Second).Token()
		if took := time.Since(began); token == 0 || took >= 4*oneWay {
			w.fail(RuleReach, "a", "token %d took %v, with %v each way", token, took, oneWay)
		}
	})
	if r.Failure != nil {
		t.Error(r.Failure)
	}
}

// acquire waits for the lock "a". It returns nil after a failure.
func (c *client) acquire(timeout time.Duration, opts ...lock.Option) *lock.Handle {
	return c.acquireName("a", timeout, opts...)
}

func (c *client) acquireName(name string, timeout time.Duration, opts ...lock.Option) *lock.Handle {
	h, err := c.locker.Acquire(c.alive, name, append(opts, lock.Owner(c.name), lock.MaxWait(timeout))...)
	if err != nil {
		c.w.fail(RuleReach, name, "%s: %v", c.name, err)
	}
	return h
}

// cycle takes and releases the lock, and checks its token.
func (c *client) cycle() {
	h, w := c.acquire(3*quarantine), c.w
	if h == nil {
		return
	}
	token, _ := h.Token()
	w.mu.Lock()
	last := w.tokens["a"]
	w.tokens["a"] = token
	w.mu.Unlock()
	if token <= last {
		w.fail(RuleToken, "a", "%s has the token %d after %d", c.name, token, last)
	}
	_ = h.Release(c.alive)
}

// loseLockBeforeWriteBack delays the replies that grant one client the lock. Meanwhile the
// servers drop the lock, and another client reads the same counters.
func loseLockBeforeWriteBack(w *World) {
	w.advanceCounters()
	slow, fast := w.open(), w.open()
	var done sync.WaitGroup
	done.Go(slow.cycle)
	var delayed sync.WaitGroup
	for _, l := range slow.links {
		delayed.Go(func() { l.delayGrant(500 * time.Millisecond) })
	}
	delayed.Wait()
	time.Sleep(10 * w.latency)
	for _, s := range w.servers {
		s.now().Del(keyOf("a"))
	}
	fast.cycle()
	done.Wait()
}

// delayGrant waits until the server has an entry for the lock "a", and delays its reply by d. An
// earlier delay could hold up the handshake of a connection, and so the request itself.
func (l *link) delayGrant(d time.Duration) {
	w := l.client.w
	for began := time.Now(); l.server.entry("a") == ""; time.Sleep(w.latency / 10) {
		if time.Since(began) > d {
			w.fail(RuleReach, "a", "%s has not granted the lock within %v", l.server.name, d)
			return
		}
	}
	l.silence(toClient, time.Now().Add(d))
}

// rotateMajorities hides another server from each client.
func rotateMajorities(w *World) {
	w.advanceCounters()
	for i := 0; i < len(w.servers) && w.broken() == nil; i++ {
		c := w.open()
		c.links[i].silence(toServer, time.Now().Add(5*time.Second))
		c.cycle()
	}
}

// wipeServers restarts one, two and then all servers without their data.
func wipeServers(w *World) {
	c := w.open()
	for n := range len(w.servers) + 1 {
		for _, s := range w.servers[:n] {
			s.crash(time.Now(), true)
		}
		_, _ = lock.Inspect(w.over, c.locker, "a") // a new connection starts the quarantine
		time.Sleep(maxTTL)
		c.cycle()
	}
}

// overlapReaders has a writer wait for readers that never all leave by themselves.
func overlapReaders(w *World) {
	readers, writer := w.open(), w.open()
	var inside sync.RWMutex
	for range 3 {
		w.callers.Go(func() {
			for {
				h, err := readers.locker.Acquire(w.over, "a", lock.Shared(), lock.Owner(readers.name))
				if err != nil {
					return
				}
				inside.RLock()
				time.Sleep(900 * time.Millisecond)
				inside.RUnlock()
				_ = h.Release(context.Background())
			}
		})
		time.Sleep(300 * time.Millisecond)
	}
	if writer.acquire(reachBound) == nil {
		return
	}
	if inside.TryLock() {
		inside.Unlock()
	} else {
		w.fail(RuleOne, "a", "a writer has the lock beside readers")
	}
}

// The cron recipe's MinHold is ten times MaxTTL here, and outlasts a rolling restart.
func TestRedlockKeepsALongMinHold(t *testing.T) {
	const minHold = 5 * time.Minute
	r := runScript(t, 2, Options{Servers: 3, Lines: 40}, func(w *World) {
		job, next := w.open(), w.open()
		h, began := job.acquire(time.Second, lock.MinHold(minHold)), time.Now()
		if h == nil {
			return
		}
		_ = h.Release(w.over)
		w.callers.Go(func() { _ = job.locker.Close() })
		for _, s := range w.servers {
			s.crash(time.Now(), true)
			time.Sleep(quarantine + maxTTL)
			if _, err := next.locker.TryAcquire(w.over, "a"); err == nil {
				w.fail(RuleKeep, "a", "MinHold ended within %v", time.Since(began))
			}
		}
		if next.acquire(minHold-time.Since(began)+reachBound) != nil && time.Since(began) < minHold-time.Millisecond {
			w.fail(RuleKeep, "a", "MinHold ended after %v", time.Since(began))
		}
	})
	if r.Failure != nil {
		t.Error(r.Failure)
	}
}
