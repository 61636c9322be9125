//go:build linux

package identity

import (
	"errors"
	"regexp"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

type testCase struct {
	name          string
	run           func(*cell)
	moreAddresses int
	ownServer     bool      // it changes the whole server, and needs no foreign one
	tokens        tokenKind // of that server, if the case needs a certain kind

	// Why there is no cell for a reader, a reader on etcd, or ZooKeeper.
	noReader, noEtcdReader, noZooKeeper string
}

func (tc testCase) whyNot(c *cell) string {
	_, isEtcd := c.ours.(etcdCluster)
	switch {
	case tc.ownServer && c.name == "etcd-other-id":
		return "without a foreign server it is the same as on etcd"
	case c.user == reader && tc.noReader != "":
		return tc.noReader
	case !isEtcd:
		return tc.noZooKeeper
	case c.user == reader:
		return tc.noEtcdReader
	}
	return ""
}

const (
	noLock  = "a reader holds no lock"
	noLease = "a reader has no lease: see cleared-without-proof"
)

func TestIdentity(t *testing.T) {
	runCases(t, []testCase{
		{name: "cleared-then-connection-cut", run: clearedThenCut, noEtcdReader: noLease},
		{name: "cleared-then-one-of-two-cut", run: clearedThenCut, moreAddresses: 1},
		{name: "cleared-then-replaced", run: clearedThenReplaced},
		{name: "cleared-and-restarted-while-idle", run: clearedWhileIdle, ownServer: true, noEtcdReader: noLease},
		{name: "authentication-off-and-on", run: switchAuthentication, ownServer: true, tokens: simpleTokens, noZooKeeper: "it has no such switch"},
		{name: "one-address-foreign", run: oneAddressForeign, moreAddresses: 1},
		{name: "replaced-while-held", run: replacedWhileHeld, noReader: noLock},
		{name: "replaced-after-release", run: replacedAfterRelease},
	})
}

func TestIdentity_Long(t *testing.T) {
	runCases(t, []testCase{
		{name: "followed-after-30s", run: followedAfterDefault},
		{name: "followed-after-held-ttl", run: followedAfterHeldTTL, noReader: noLock},
		{name: "cleared-without-proof", run: clearedWithoutProof, ownServer: true},
	})
}

func clearedThenCut(c *cell) {
	c.ours.clear(c.T, c.prefix)
	wantKept := c.hold()
	c.addresses[0].Cut()
	if len(c.addresses) > 1 {
		before := c.addresses[0].Requests()
		if _, isEtcd := c.ours.(etcdCluster); isEtcd { // ZooKeeper uses one address at a time
			expect.Within(c, timeout, "requests at the first address", func() bool { return c.try("free") == nil && c.addresses[0].Requests() > before+30 })
		}
		c.addresses[1].Close()
	}
	wantKept()
}

// Both clusters lack the marker that the Locker has pinned.
func clearedThenReplaced(c *cell) {
	c.awaitService()
	c.ours.clear(c.T, c.prefix)
	c.foreign.clear(c.T, c.prefix)
	if c.user == writer {
		wantKept := c.hold()
		c.addresses[0].Cut()
		wantKept()
	}
	c.passFirstAddress(c.foreign)
	c.awaitForeign()
}

// clearAndRestart leaves no proof but a lease.
func (c *cell) clearAndRestart() {
	c.ours.clear(c.T, c.prefix)
	if e, ok := c.ours.(etcdCluster); ok {
		e.compact(c.T)
	}
	must(c, c.ours.Restart())
}

func clearedWhileIdle(c *cell) {
	if _, isEtcd := c.ours.(etcdCluster); isEtcd { // it outlasts a slow restart, and is too old after a tenth
		c.ttl = 100 * time.Second
	}
	c.awaitService()
	c.clearAndRestart()
	const idle = lock.DefaultTTL/3 + 2*time.Second // then the next lock gets a new lease
	time.Sleep(idle)
	c.await(timeout-idle, "service", func() error { return c.try("free") })
}

func clearedWithoutProof(c *cell) {
	c.clearAndRestart()
	c.await(lock.DefaultTTL+timeout, "service", func() error { return c.try("free") })
}

func switchAuthentication(c *cell) {
	e, wantKept := c.ours.(etcdCluster), c.hold()
	for _, after := range []func(){func() {}, c.addresses[0].Cut} {
		_, err := e.admin(c.T).AuthDisable(expect.Context(c))
		must(c, err)
		after()
		wantKept()
		_, err = e.admin(c.T).AuthEnable(expect.Context(c))
		must(c, err)
		after()
		wantKept()
	}
}

// For a while the other address is down, so that only the foreign server answers.
func oneAddressForeign(c *cell) {
	c.acquire(c.rivalOn(c.ours), "n", longTTL)
	wantKept := c.hold()
	c.passFirstAddress(c.foreign)
	c.addresses[1].SetMode(faultproxy.Refuse)
	c.addresses[1].Cut()
	c.awaitForeign()
	c.addresses[1].SetMode(faultproxy.Pass)
	wantKept()
	for range 10 {
		_ = c.neverFree("n")
	}
}

var advice = regexp.MustCompile(`restart the program, or it follows in (\w+),`)

// wantLeft checks the error of a Locker that has just lost contact, and follows after delay.
func (c *cell) wantLeft(delay time.Duration) {
	c.Helper()
	text := c.awaitForeign()
	match := advice.FindStringSubmatch(text)
	if match == nil {
		c.Fatalf("the error lacks the advice: %s", text)
	}
	if left, _ := time.ParseDuration(match[1]); left > delay || left < delay-timeout {
		c.Errorf("want nearly %v left: %s", delay, text)
	}
}

func replacedWhileHeld(c *cell) {
	h := c.acquire(c.locker, "own", longTTL)
	c.passFirstAddress(c.foreign)
	expect.Within(c, timeout, "the holder is told", func() bool {
		if c.client == ownClient { // only a request shows where it leads
			_ = h.Confirm(c.Context())
		}
		return errors.Is(h.Err(), lock.ErrLost)
	})
	c.wantLeft(longTTL)
	c.passFirstAddress(c.ours)
	c.awaitService()
}

func replacedAfterRelease(c *cell) {
	if c.user == writer {
		must(c, c.acquire(c.locker, "own", longTTL).Release(c.Context()))
	}
	c.passFirstAddress(c.foreign)
	c.wantLeft(lock.DefaultTTL)
}

func (c *cell) wantFollowed(began time.Time, delay time.Duration) {
	c.await(delay+timeout, "service", func() error { return c.try("free") })
	if took := time.Since(began); took < delay {
		c.Errorf("followed after %v, want %v", took, delay)
	}
	c.passFirstAddress(c.ours) // which may still have the Locker's leases
	c.awaitForeign()
}

func followedAfterDefault(c *cell) {
	began := time.Now()
	replacedAfterRelease(c)
	c.wantFollowed(began, lock.DefaultTTL)
}

func followedAfterHeldTTL(c *cell) {
	const ttl = 45 * time.Second
	c.acquire(c.locker, "own", ttl)
	began := time.Now()
	c.passFirstAddress(c.foreign)
	c.wantFollowed(began, ttl)
}
