//go:build linux

package identity

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

const (
	// timeout is too short for a Locker that takes its cluster for a foreign one, and then follows it.
	timeout     = 25 * time.Second
	longTTL     = 2 * time.Minute
	prefixStart = "cell"
)

type client string

const (
	fromURL   client = "url"
	ownClient client = "own-client"
)

// cell is a case for one Locker, whose addresses can pass to another cluster.
type cell struct {
	*testing.T
	setup
	client        client
	user          user
	tokens        tokenKind
	ours, foreign cluster
	prefix        string
	addresses     []*faultproxy.Proxy
	locker        lock.Locker
	ttl           time.Duration // of try, unless it is the default
}

// runCases runs all cells at once, because they mostly wait.
func runCases(t *testing.T, cases []testCase) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, s := range setups {
		for client, tokens := range map[client]tokenKind{fromURL: simpleTokens, ownClient: jwtTokens} {
			if client == fromURL || s.ownClient != nil {
				row := cell{setup: s, client: client, tokens: tokens}
				all.Go(func() { t.Run(s.name+"/"+string(client), func(t *testing.T) { runRow(t, row, cases) }) })
			}
		}
	}
}

// runRow runs the cells that share two clusters.
func runRow(t *testing.T, row cell, cases []testCase) {
	row.ours = row.start(t, nil, row.tokens)
	row.foreign = row.start(t, row.ours, row.tokens)
	var cells sync.WaitGroup
	defer cells.Wait()
	for _, tc := range cases {
		for _, u := range []user{writer, reader} {
			c, name := row, tc.name+"/"+string(u)
			c.user, c.prefix = u, prefixStart+rand.Text()
			if why := tc.whyNot(&c); why != "" {
				t.Logf("no cell %s: %s", name, why)
				continue
			}
			cells.Go(func() { t.Run(name, func(t *testing.T) { c.run(t, tc) }) })
		}
	}
}

func (c *cell) run(t *testing.T, tc testCase) {
	c.T = t
	if tc.ownServer {
		c.ours = c.start(t, nil, cmp.Or(tc.tokens, c.tokens))
	}
	for _, cl := range []cluster{c.ours, c.foreign} {
		cl.prepare(t, c.prefix)
		must(t, c.rivalOn(cl).Close()) // writes the marker
	}
	var addrs []string
	for range 1 + tc.moreAddresses {
		p := c.listen("127.0.0.6:"+testserver.NeedPort(t), c.ours)
		c.addresses, addrs = append(c.addresses, p), append(addrs, p.Addr())
	}
	if c.client == ownClient {
		c.locker = c.opened(c.ownClient(t, c.user, addrs, c.prefix))
	} else {
		c.locker = c.opened(lock.Open(expect.Context(t), c.ours.url(c.user, addrs, c.prefix)))
	}
	tc.run(c)
}

func (c *cell) opened(l lock.Locker, err error) lock.Locker {
	must(c, err)
	c.Cleanup(func() { _ = l.Close() })
	return l
}

// rivalOn opens the Locker of another process.
func (c *cell) rivalOn(cl cluster) lock.Locker {
	return c.opened(lock.Open(expect.Context(c), cl.url(writer, cl.Addrs(), c.prefix)))
}

func (c *cell) listen(addr string, cl cluster) *faultproxy.Proxy {
	p, err := faultproxy.Listen(addr, cl.Addrs()[0])
	must(c, err)
	c.Cleanup(p.Close)
	return p
}

// passFirstAddress gives the first address to cl.
func (c *cell) passFirstAddress(cl cluster) {
	c.addresses[0].Close()
	c.addresses[0] = c.listen(c.addresses[0].Addr(), cl)
}

func (c *cell) acquire(l lock.Locker, name string, ttl time.Duration) *lock.Handle {
	c.Helper()
	h, err := l.Acquire(expect.Context(c), name, lock.TTL(ttl), lock.MaxWait(timeout))
	must(c, err)
	return h
}

// try returns nil if the Locker finds the name free, by the means that its rights allow.
func (c *cell) try(name string) error {
	ctx, cancel := context.WithTimeout(c.Context(), timeout/2)
	defer cancel()
	if c.user == reader {
		entries, err := lock.Inspect(ctx, c.locker, name)
		if len(entries) > 0 {
			return lock.ErrHeld
		}
		return err
	}
	h, err := c.locker.TryAcquire(ctx, name, lock.TTL(cmp.Or(c.ttl, lock.DefaultTTL)))
	if err == nil {
		_ = h.Release(ctx)
	}
	return err
}

// await calls f until it returns nil.
func (c *cell) await(limit time.Duration, what string, f func() error) {
	c.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(200 * time.Millisecond) {
		err := f()
		if time.Now().After(end) {
			c.Fatalf("not within %v: %s: %v", limit, what, err)
		}
		if err == nil {
			return
		}
	}
}

func (c *cell) awaitService() {
	c.Helper()
	c.await(timeout, "service", func() error { return c.try("free") })
}

// hold takes a lock if the user may. The function that it returns asserts that the Locker works, and
// still has that lock.
func (c *cell) hold() (wantKept func()) {
	c.awaitService()
	if c.user == reader {
		return c.awaitService
	}
	h := c.acquire(c.locker, "own", longTTL)
	return func() {
		c.Helper()
		c.awaitService()
		c.await(timeout, "a renewal", func() error { return h.Confirm(c.Context()) })
	}
}

// neverFree tries a name that is held in our cluster, and returns the error.
func (c *cell) neverFree(name string) error {
	c.Helper()
	err := c.try(name)
	if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) {
		c.Fatalf("got %v, want ErrHeld or ErrUnavailable", err)
	}
	return err
}

// awaitForeign returns the text of the error for a foreign server.
func (c *cell) awaitForeign() (text string) {
	c.Helper()
	c.await(timeout, "the error for a foreign server", func() error {
		err := c.neverFree("n")
		if text = err.Error(); !strings.Contains(text, "belongs to a different") {
			return err
		}
		return nil
	})
	return text
}
