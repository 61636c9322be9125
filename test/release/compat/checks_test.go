//go:build compat

package compat

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// queueTime lets a waiter reach the store; not every store can list waiters.
	queueTime = 200 * time.Millisecond
	// The median hand-off must beat polling once a second; the slowest must beat expiry.
	maxMedianHandOff = 500 * time.Millisecond
	maxHandOff       = 10 * time.Second
)

// newName returns an unused name with bytes that the stores must escape.
func newName() string { return "sku:a/ü~%" + rand.Text()[:8] }

// checkExclusion has holder take a lock with options, which other must find held.
func checkExclusion(holder, other *peer, options ...string) error {
	name := newName()
	if err := holder.do(append([]string{"acquire", name}, options...)...); err != nil {
		return err
	}
	owner, err := other.call("held", "try", name)
	if err != nil {
		return fmt.Errorf("exclusion while %s holds %v: %w", holder.name, options, err)
	}
	if owner != "" && owner != holder.owner() { // some stores keep no label
		return fmt.Errorf("%s reads the owner %q as %q", other.name, holder.owner(), owner)
	}
	return holder.do("release")
}

// checkSharing has a and b hold one lock together, which third must then find held.
func checkSharing(a, b, third *peer, option string) error {
	name := newName()
	if err := errors.Join(a.do("acquire", name, option), b.do("acquire", name, option)); err != nil {
		return err
	}
	try := []string{"try", name}
	if option == "slots" { // both are taken
		try = append(try, option)
	}
	_, err := third.call("held", try...)
	return errors.Join(err, a.do("release"), b.do("release"))
}

// checkHandOff passes a lock from a holder to a waiter several times, and returns the median time.
func checkHandOff(holder, waiter *peer, tokens bool) (time.Duration, error) {
	var times []time.Duration
	for range 5 {
		name := newName()
		first, err := holder.acquire(name)
		if err != nil {
			return 0, err
		}
		var second int64
		granted := make(chan error, 1)
		go func() {
			var err error
			second, err = waiter.acquire(name)
			granted <- err
		}()
		select {
		case err := <-granted:
			return 0, errors.Join(fmt.Errorf("exclusion: %s stopped waiting while %s held the lock", waiter.name, holder.name), err)
		case <-time.After(queueTime):
		}
		released := time.Now()
		if err := errors.Join(holder.do("release"), <-granted); err != nil {
			return 0, fmt.Errorf("hand-off from %s to %s: %w", holder.name, waiter.name, err)
		}
		times = append(times, time.Since(released))
		if tokens && second <= first {
			return 0, fmt.Errorf("tokens do not grow: %s had %d, then %s got %d", holder.name, first, waiter.name, second)
		}
		if err := waiter.do("release"); err != nil {
			return 0, err
		}
	}
	slices.Sort(times)
	median := times[len(times)/2]
	if median > maxMedianHandOff || slices.Max(times) > maxHandOff {
		return 0, fmt.Errorf("slow hand-off from %s to %s: %v", holder.name, waiter.name, times)
	}
	return median, nil
}

// checkContention has all peers take one lock repeatedly, at the same time.
func checkContention(tokens bool, peers ...*peer) error {
	name := newName()
	var holders, lastToken atomic.Int64
	turn := func(p *peer) error {
		token, err := p.acquire(name)
		if err != nil {
			return fmt.Errorf("contention: %w", err)
		}
		if holders.Add(1) > 1 {
			err = fmt.Errorf("exclusion: %s got the lock beside another holder", p.name)
		} else if last := lastToken.Swap(token); tokens && token <= last {
			err = fmt.Errorf("tokens do not grow: %s got %d after %d", p.name, token, last)
		}
		time.Sleep(10 * time.Millisecond)
		holders.Add(-1)
		return errors.Join(err, p.do("release"))
	}
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			for n := 0; n < 40 && errs[i] == nil; n++ {
				errs[i] = turn(p)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// checkFence has a and b raise a resource's token in turn; the other must then refuse a smaller one.
func checkFence(a, b *peer, resource string) error {
	for _, n := range []int64{5, 100, 1<<53 + 1, 1<<53 + 3} {
		token := strconv.FormatInt(n, 10)
		if err := a.do("raise", resource, token); err != nil {
			return err
		}
		highest, err := b.call("stale", "raise", resource, strconv.FormatInt(n-1, 10))
		if err != nil {
			return fmt.Errorf("after %s raised %s: %w", a.name, token, err)
		}
		if highest != token && highest != "0" { // 0: the storage does not tell
			return fmt.Errorf("%s reads %s's token %s as %s", b.name, a.name, token, highest)
		}
		if err := b.do("raise", resource, token); err != nil {
			return err
		}
		a, b = b, a
	}
	return nil
}

// checkHTTPFence has server accept client's token, and refuse it after a greater one.
func checkHTTPFence(client, server *peer) error {
	url, err := server.call("ok", "serve")
	if err != nil {
		return err
	}
	resource := "/" + rand.Text()
	token, err := client.acquire(resource)
	if err != nil {
		return err
	}
	request := func(want string) error {
		got, err := client.call("ok", "request", url+resource)
		if err == nil && got != want {
			return fmt.Errorf("%s answered %s with %q, want %q", server.name, client.name, got, want)
		}
		return err
	}
	greater := strconv.FormatInt(token+1, 10)
	return errors.Join(request("200"), server.do("raise", resource, greater), request("412 "+greater))
}
