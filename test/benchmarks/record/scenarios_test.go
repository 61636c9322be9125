package record

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// next has another take the lock that a was cut off from.
func (c *cell) next(a *user, h hold) (b *user, hb hold, tr *trust) {
	b = c.user("B", long)
	tr = a.watch(h)
	a.silence()
	hb, err := b.take(4 * short)
	if err != nil {
		panic(breaks("still locked after " + about(4*short)))
	}
	return b, hb, tr
}

func silence(c *cell) outcome {
	a := c.user("A", short)
	_, _, tr := c.next(a, a.have())
	return tr.overlap(time.Now())
}

func lateWrite(c *cell) outcome {
	a := c.user("A", short)
	ha := a.have()
	_, hb, _ := c.next(a, ha)
	old, ok := ha.(numbered)
	if !ok || old.token() == 0 {
		return differs("no token")
	}
	if young := hb.(numbered); old.token() >= young.token() {
		return breaks("the token does not grow")
	}
	return holds("yes")
}

func lateRelease(c *cell) outcome {
	a, d := c.user("A", short), c.user("C", long)
	ha := a.have()
	b, hb, _ := c.next(a, ha)
	tr := b.watch(hb)
	a.restore()
	a.release(c.t.Context(), ha)
	if _, err := d.take(time.Second); err == nil {
		if !tr.knows() {
			return breaks("no, two holders")
		}
	}
	return holds("yes")
}

func longWork(c *cell) outcome {
	a, b := c.user("A", short), c.user("B", long)
	tr := a.watch(a.have())
	if _, err := b.take(2 * short); err != nil {
		return holds("yes")
	}
	if !tr.knows() {
		return breaks("no, two holders")
	}
	return differs("only if the caller renews")
}

func removed(c *cell) outcome {
	if c.store == pgStore {
		c.alone()
	}
	a := c.user("A", 3*short)
	tr := a.watch(a.have())
	c.remove()
	gone := time.Now()
	if _, told := tr.until(2 * short); !told {
		return breaks("no")
	}
	return holds("yes", about(time.Since(gone)))
}

func reset(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	tr := a.watch(a.have())
	for _, p := range a.proxies {
		p.Cut()
	}
	c.say("A's connections are reset")
	if _, err := b.take(slack); err != nil {
		return holds("yes")
	}
	if !tr.knows() {
		return breaks("lost unnoticed")
	}
	return differs("lost, holder notified")
}

func expiredGrant(c *cell) outcome {
	a, b := c.user("A", short), c.user("B", long)
	a.network(faultproxy.HoldReplies)
	c.say("answers to A are late")
	time.AfterFunc(short+short/4, a.restore)
	h, err := a.take(2 * short)
	if err != nil {
		return holds("no")
	}
	tr := a.watch(h)
	if _, err := b.take(short / 2); err != nil {
		return holds("no") // it has taken it anew
	}
	if !tr.knows() {
		return breaks("yes, and two hold it")
	}
	return breaks("yes")
}

func twoGoroutines(c *cell) outcome {
	a := c.user("A", long)
	a.have()
	if _, err := a.take(time.Second); err == nil {
		return breaks("no, two holders")
	}
	return holds("yes")
}

func releasedTwice(c *cell) outcome {
	a, b, d := c.user("A", long), c.user("B", long), c.user("C", long)
	h := a.have()
	if err := a.release(c.t.Context(), h); err != nil {
		return breaks("the first release fails")
	}
	b.have()
	a.release(c.t.Context(), h)
	if _, err := d.take(time.Second); err == nil {
		return breaks("no, two holders")
	}
	return holds("yes")
}

func endedCtx(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	h := a.have()
	ctx, cancel := context.WithCancel(c.t.Context())
	cancel()
	a.release(ctx, h)
	return b.free()
}

func deferredCancel(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	h, err := a.takeUnder(ctx, c.name(), 10*time.Second)
	if err != nil {
		return breaks("a free lock is not given")
	}
	tr := a.watch(h)
	cancel()
	if _, err := b.take(slack); err != nil {
		return holds("yes")
	}
	if !tr.knows() {
		return breaks("lost unnoticed")
	}
	return differs("released, holder notified")
}

func gaveUp(c *cell) outcome {
	a, b, d := c.user("A", long), c.user("B", long), c.user("C", long)
	h := a.have()
	_, err := b.take(time.Second / 2)
	a.release(c.t.Context(), h)
	if errors.Is(err, errNoCtx) {
		return differs("not cancelable")
	}
	return d.free()
}

func deadWaiter(c *cell) outcome {
	a, b, d := c.user("A", long), c.user("B", short), c.user("C", long)
	h := a.have()
	go b.take(long)
	time.Sleep(time.Second)
	b.silence()
	time.Sleep(short / 4)
	a.release(c.t.Context(), h)
	began := time.Now()
	if _, err := d.take(4 * slack); err != nil {
		return breaks("not within " + about(4*slack))
	}
	return holds("yes", about(time.Since(began)))
}

func closed(c *cell) outcome {
	a, b := c.user("A", 3*short), c.user("B", long)
	a.have()
	a.close()
	c.say("A's client is closed")
	began := time.Now()
	if _, err := b.take(6 * short); err != nil {
		return breaks("not within " + about(6*short))
	}
	if time.Since(began) < 2*short {
		return holds("yes")
	}
	return differs("after its TTL")
}

func afterLoss(c *cell) outcome {
	a := c.user("A", short)
	ha := a.have()
	b, hb, _ := c.next(a, ha)
	a.restore()
	a.release(c.t.Context(), ha)
	b.release(c.t.Context(), hb)
	for began := time.Now(); time.Since(began) < 2*short+slack; time.Sleep(100 * time.Millisecond) {
		switch _, err := a.take(2 * short); {
		case err == nil:
			return holds("yes")
		case errors.Is(err, errNotBack):
			return breaks("not within " + about(2*short+slack))
		}
	}
	return differs("needs a new client")
}

func frozenServer(c *cell) outcome {
	a := c.user("A", long)
	a.network(faultproxy.HoldReplies)
	c.say("the server does not answer any more")
	const limit = time.Second / 2
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	began := time.Now()
	_, err := a.takeUnder(ctx, c.name(), limit+2*slack)
	switch late := time.Since(began) - limit; {
	case errors.Is(err, errNoCtx):
		return differs("not cancelable")
	case errors.Is(err, errNotBack):
		return breaks("not within " + about(2*slack))
	case late > time.Second:
		return breaks("late", "by "+about(late))
	default:
		return holds("yes")
	}
}

func order(c *cell) outcome {
	a := c.user("A", long)
	h := a.have()
	var (
		mu  sync.Mutex
		got []int
		wg  sync.WaitGroup
	)
	for i := range 6 {
		u := c.user(fmt.Sprint("waiter ", i+1), long)
		wg.Go(func() {
			h, err := u.take(long)
			if err != nil {
				return
			}
			mu.Lock()
			got = append(got, i)
			mu.Unlock()
			u.release(c.t.Context(), h)
		})
		time.Sleep(130 * time.Millisecond)
	}
	a.release(c.t.Context(), h)
	wg.Wait()
	switch {
	case len(got) < 6:
		return breaks("not all have it")
	case slices.IsSorted(got):
		return holds("yes")
	default:
		return differs("no")
	}
}

func greedy(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	began := time.Now()
	got := make(chan time.Duration, 1)
	const limit = 5 * time.Second
	h := a.have()
	go func() {
		began := time.Now()
		if _, err := b.take(limit); err == nil {
			got <- time.Since(began)
		}
	}()
	for time.Since(began) < limit {
		time.Sleep(20 * time.Millisecond)
		h.release(c.t.Context())
		select {
		case waited := <-got:
			return holds("no", about(waited))
		default:
		}
		var err error
		ctx, cancel := context.WithTimeout(c.t.Context(), limit)
		defer cancel()
		if h, err = a.client.take(ctx, c.name()); err != nil {
			break
		}
	}
	select {
	case waited := <-got:
		return holds("no", about(waited))
	case <-time.After(time.Second):
		return breaks("waits more than " + about(limit))
	}
}

func handOver(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	var took []time.Duration
	for range 5 {
		h := a.have()
		got := make(chan time.Time, 1)
		go func() {
			h, err := b.take(10 * time.Second)
			got <- time.Now()
			if err == nil {
				b.release(c.t.Context(), h)
			}
		}()
		time.Sleep(270 * time.Millisecond)
		began := time.Now()
		a.release(c.t.Context(), h)
		took = append(took, (<-got).Sub(began))
		time.Sleep(20 * time.Millisecond)
	}
	slices.Sort(took)
	return holds("median", about(took[len(took)/2]))
}

func crowd(c *cell) outcome {
	c.user("A", long).have()
	var all []*user
	for i := range 10 {
		u := c.user(fmt.Sprint("waiter ", i+1), long)
		all = append(all, u)
		go u.take(long)
	}
	time.Sleep(2 * time.Second)
	count := func() (n int64) {
		for _, u := range all {
			for _, p := range u.proxies {
				n += p.Requests()
			}
		}
		return n
	}
	before, began := count(), time.Now()
	time.Sleep(2 * time.Second)
	return holds("requests/s", fmt.Sprintf("%.0f", float64(count()-before)/time.Since(began).Seconds()))
}

func slash(c *cell) outcome {
	a, b := c.user("A", long), c.user("B", long)
	if _, err := a.takeNamed(c.name()+"/b", 10*time.Second); err != nil {
		return differs("no slash in a name")
	}
	if _, err := b.take(slack); err != nil {
		return breaks("no")
	}
	return holds("yes")
}

func oddNames(c *cell) outcome {
	a := c.user("A", long)
	var refused []string
	for _, odd := range []string{"a//b", "a/../b", "{}", "a}b{", "ünï 🔒", "a\nb", "%2F", "*"} {
		h, err := a.takeNamed(c.name()+odd, slack)
		if err != nil {
			refused = append(refused, fmt.Sprintf("`%s`", strings.Trim(fmt.Sprintf("%q", odd), `"`)))
			continue
		}
		a.release(c.t.Context(), h)
	}
	if refused != nil {
		return differs("not " + strings.Join(refused, ", "))
	}
	return holds("yes")
}

func longName(c *cell) outcome {
	name := c.name() + strings.Repeat("x", 1000)
	a, b := c.user("A", long), c.user("B", long)
	if _, err := a.takeNamed(name[:999]+"1", slack); err != nil {
		return differs("refused")
	}
	if _, err := b.takeNamed(name[:999]+"2", slack); err != nil {
		return breaks("it is one with another")
	}
	return holds("yes")
}

func subSecond(c *cell) outcome {
	const ttl = 900 * time.Millisecond
	b := c.user("B", long)
	a, err := c.open("A", ttl)
	if err != nil {
		c.say("%v", err)
		return holds("refused")
	}
	h, err := a.take(slack)
	if err != nil {
		return holds("refused")
	}
	tr := a.watch(h)
	a.silence()
	began := time.Now()
	if _, err := b.take(3 * slack); err != nil {
		return differs("lasts more than " + about(3*slack))
	}
	took := time.Since(began)
	if took < ttl/2 && !tr.knows() {
		return breaks("not at all, two holders")
	}
	return holds("yes", about(took))
}
