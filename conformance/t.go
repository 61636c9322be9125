package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

// tester has the tools for a check. Everything that a check opens or starts through it is closed
// after the check.
type tester struct {
	runner *runner
	check  check
	ctx    context.Context
	step   atomic.Pointer[string]

	mu       sync.Mutex
	log      []string
	cleanups []func() error
}

// abort ends a check from within one of T's methods; perform recovers it.
type abort struct{ err error }

// must aborts the check if err is not nil. Like fail, it works only on the check's own
// goroutine and on those of T.all and T.start.
func (t *tester) must(err error) {
	if err != nil {
		panic(abort{err})
	}
}

func (t *tester) fail(format string, args ...any) { panic(abort{fmt.Errorf(format, args...)}) }

// orNone makes an error that may be nil fit for the verb %w.
func orNone(err error) error {
	if err == nil {
		return errors.New("no error")
	}
	return err
}

// caught calls f, and turns an abort into an error.
func caught(f func() error) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case abort:
			err = p.err
		default:
			panic(p)
		}
	}()
	return f()
}

// logf adds a line to the report.
func (t *tester) logf(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.log = append(t.log, fmt.Sprintf(format, args...))
}

func (t *tester) lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]string(nil), t.log...)
}

// note records what the check is about to do, for the report if it hangs.
func (t *tester) note(format string, args ...any) {
	s := fmt.Sprintf(format, args...)
	t.step.Store(&s)
}

func (t *tester) doing() string {
	if s := t.step.Load(); s != nil {
		return *s
	}
	return "the check to begin"
}

// cleanup registers f to run after the check, last first.
func (t *tester) cleanup(f func() error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

func (t *tester) cleanUp() error {
	var errs []error
	for {
		t.mu.Lock()
		n := len(t.cleanups)
		if n == 0 {
			t.mu.Unlock()
			return errors.Join(errs...)
		}
		f := t.cleanups[n-1]
		t.cleanups = t.cleanups[:n-1]
		t.mu.Unlock()
		if err := f(); err != nil {
			errs = append(errs, err)
		}
	}
}

// has reports whether an optional ability is there. If it is missing and Subject.Without
// does not name it, the check fails.
func (t *tester) has(ability string) bool {
	if t.runner.without(ability) != "" {
		return false
	}
	t.must(t.runner.missing(ability))
	return true
}

func (t *tester) promise() lock.Guarantees { return t.runner.promise }

// name returns a lock name that nobody else uses, not even an earlier attempt of the check.
func (t *tester) name() string {
	return fmt.Sprintf("%s/%s/%d", t.runner.prefix, t.check.Name, t.runner.serial.Add(1))
}

// count returns how often a loop runs: short, or long in a long run.
func (t *tester) count(short, long int) int {
	if t.runner.subject.Long {
		return long
	}
	return short
}

// ttl returns d, or the backend's shortest TTL if that is longer, rounded by grain.
func (t *tester) ttl(d time.Duration) time.Duration { return t.grain(max(d, t.promise().MinTTL)) }

// grain rounds a TTL up to whole seconds if the backend's shortest TTL is in whole
// seconds: such a backend may refuse fractions.
func (t *tester) grain(d time.Duration) time.Duration {
	if least := t.promise().MinTTL; least < time.Second || least%time.Second != 0 {
		return d
	}
	return (d + time.Second - 1).Truncate(time.Second)
}

// expiryLag is the time within which a lock that was renewed must reach a waiter after its expiry.
// If the store's clock has only seconds, both the renewal and the expiry are rounded up. Such a
// store cannot offer a TTL of one second.
func (t *tester) expiryLag() time.Duration {
	if t.promise().MinTTL <= time.Second {
		return soon
	}
	return t.grain(soon + time.Millisecond)
}

// settled returns the proxy's count of requests once it no longer grows: a client may send
// acknowledgements shortly after an answer.
func (t *tester) settled(p *faultproxy.Proxy) int64 {
	n := p.Requests()
	for range 40 {
		t.pause(50 * time.Millisecond)
		now := p.Requests()
		if now == n {
			break
		}
		n = now
	}
	return n
}

// requestsOf returns how many requests refuse sends through p, which may be nil. A heartbeat or a
// sweep in the background may come in between, but not each time.
func (t *tester) requestsOf(p *faultproxy.Proxy, refuse func()) (sent int64) {
	if p == nil {
		refuse()
		return 0
	}
	for range 3 {
		before := t.settled(p)
		refuse()
		if sent = p.Requests() - before; sent == 0 {
			break
		}
	}
	return sent
}

// within calls f with a ctx that ends after d.
func (t *tester) within(d time.Duration, f func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(t.ctx, d)
	defer cancel()
	return f(ctx)
}

// until polls cond, and fails the check if it does not become true in time.
func (t *tester) until(what string, bound time.Duration, cond func() bool) {
	t.note("%s", what)
	for deadline := time.Now().Add(bound); !cond(); t.pause(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.must(timingf("waited %v for %s", bound, what))
		}
	}
}

// pause sleeps, and fails the check if its time is over.
func (t *tester) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.ctx.Done():
		t.must(timingf("the check timed out waiting for %s", t.doing()))
	}
}

// start runs f on another goroutine.
func (t *tester) start(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- caught(f) }()
	return done
}

// await waits for the result of start.
func (t *tester) await(what string, bound time.Duration, done <-chan error) error {
	t.note("%s", what)
	timer := time.NewTimer(bound)
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
		return timingf("waited %v for %s\n%s", bound, what, goroutines())
	}
}

// all runs n goroutines and returns their errors when all have ended.
func (t *tester) all(n int, f func(i int) error) error {
	errs := make([]error, n)
	var running sync.WaitGroup
	for i := range n {
		running.Go(func() { errs[i] = caught(func() error { return f(i) }) })
	}
	running.Wait()
	return few(errs)
}

// few joins the first three errors. Those of timing come last, so that they hide no other.
func few(errs []error) error {
	var kept, timing []error
	for _, err := range errs {
		if onlyTiming(err) {
			timing = append(timing, err)
		} else if err != nil {
			kept = append(kept, err)
		}
	}
	if kept = append(kept, timing...); len(kept) > 3 {
		return fmt.Errorf("%w\nand %d more", errors.Join(kept[:3]...), len(kept)-3)
	}
	return errors.Join(kept...)
}

// open opens a client that is closed after the check.
func (t *tester) open(opts ...lock.SetupOption) *client {
	return t.openURL(t.runner.server.URL, opts...)
}

func (t *tester) openURL(url string, opts ...lock.SetupOption) *client {
	t.note("Open")
	ctx, cancel := context.WithTimeout(t.ctx, 10*time.Second)
	defer cancel()
	l, err := t.runner.subject.Open(ctx, url, opts...)
	if err != nil {
		t.fail("opening a client: %w", markTimeout(err))
	}
	c := &client{t: t, Locker: t.runner.subject.seam.locker(l)}
	t.cleanup(func() error {
		// Other checks test Close.
		_ = t.await("Close of a client after the check", 10*time.Second, t.start(l.Close))
		return nil
	})
	return c
}

// proxy starts a proxy before the server.
func (t *tester) proxy() *faultproxy.Proxy {
	server, err := t.runner.serverAddr()
	t.must(err)
	p, err := faultproxy.New(server)
	t.must(err)
	t.cleanup(func() error { p.Close(); return nil })
	return p
}

// openVia opens a client whose connections go through the proxy.
func (t *tester) openVia(p *faultproxy.Proxy) *client {
	url, err := t.runner.viaURL(t.runner.server.URL, p.Addr())
	t.must(err)
	return t.openURL(url)
}

// openMaybeVia opens a client, through a proxy if there is a network.
func (t *tester) openMaybeVia() (*client, *faultproxy.Proxy) {
	if !t.has(needNetwork) {
		return t.open(), nil
	}
	p := t.proxy()
	return t.openVia(p), p
}

func (r *runner) serverAddr() (string, error) {
	if f := r.subject.ServerAddr; f != nil {
		return f(r.server.URL)
	}
	return onlyHost(r.server.URL)
}

func (r *runner) viaURL(url, addr string) (string, error) {
	if f := r.subject.WithAddr; f != nil {
		return f(url, addr)
	}
	host, err := onlyHost(url)
	if err != nil {
		return "", err
	}
	at := strings.Index(url, "://") + len("://")
	if i := strings.LastIndex(url, "@"); i >= 0 {
		at = i + 1
	}
	return url[:at] + strings.Replace(url[at:], host, addr, 1), nil
}

// onlyHost returns the host:port of a URL with one host.
func onlyHost(url string) (string, error) {
	u, err := driver.ParseURL(url)
	if err != nil {
		return "", fmt.Errorf("conformance: Server.URL: %w", err)
	}
	if len(u.Hosts) == 1 {
		if _, _, err := net.SplitHostPort(u.Hosts[0]); err == nil {
			return u.Hosts[0], nil
		}
	}
	return "", fmt.Errorf("conformance: Server.URL does not have one host with a port, as the proxy needs: give Subject.WithAddr and ServerAddr, or name %s in Subject.Without", needNetwork)
}

// residue fails the check if the lock has left something at the store that does not
// disappear in time.
func (t *tester) residue(name string, bound time.Duration) {
	if !t.has(needResidue) {
		return
	}
	var left []string
	deadline := time.Now().Add(bound)
	for {
		ctx, cancel := context.WithTimeout(t.ctx, 5*time.Second)
		var err error
		left, err = t.runner.server.Residue(ctx, name)
		cancel()
		t.must(err)
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.must(timingf("%v after the lock ended, entries remain in the store: %q", bound, left))
		}
		t.pause(5 * time.Millisecond)
	}
}

// steal deletes the lock's entry at the store.
func (t *tester) steal(name string) {
	ctx, cancel := context.WithTimeout(t.ctx, 5*time.Second)
	defer cancel()
	if err := t.runner.server.Steal(ctx, name); err != nil {
		t.fail("Server.Steal: %w", err)
	}
}

func randomText(n int) string { return strings.ToLower(rand.Text()[:n]) }
