package etcd

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// loginsAt is how many logins a member has worked on since it was started.
func loginsAt(t *testing.T, e *testserver.Etcd) (n int) {
	res, err := http.Get("http://" + e.Members[0].Addr() + "/metrics")
	must(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(t, err)
	for _, m := range regexp.MustCompile(`(?m)^grpc_server_handled_total{.*"Authenticate".*} (\d+)$`).FindAllSubmatch(text, -1) {
		part, _ := strconv.Atoi(string(m[1]))
		n += part
	}
	if n == 0 {
		t.Error("the member counts no logins")
	}
	return n
}

// After a restart the tokens of all clients can be void at once. If each request
// then logged in for itself, the server would do nothing else for seconds, and
// nobody would get a lock.
func TestLoginsAfterARestart_Long(t *testing.T) {
	t.Parallel()
	e := withUsers(t)
	const lockers, names = 5, 4
	granted := make(chan int)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var users sync.WaitGroup
	defer users.Wait()
	defer cancel()
	for range lockers {
		l, err := lock.Open(t.Context(), (&url.URL{Scheme: "etcd", User: url.UserPassword("app", hard), Host: e.Members[0].Addr(), Path: "/app"}).String())
		must(t, err)
		defer l.Close()
		for n := range names {
			users.Go(func() {
				for ctx.Err() == nil {
					h, err := l.Acquire(ctx, "n"+strconv.Itoa(n), lock.TTL(4*time.Second))
					if err != nil {
						continue
					}
					select {
					case granted <- n:
					case <-time.After(5 * time.Millisecond):
					}
					_ = h.Release(t.Context())
				}
			})
		}
	}
	one := func(what string) int {
		select {
		case n := <-granted:
			return n
		case <-time.After(time.Minute):
			t.Fatal("not after a minute: " + what)
			return 0
		}
	}
	one("a lock")
	must(t, e.Kill())
	time.Sleep(5 * time.Second) // as far as the clients know, their leases end meanwhile
	must(t, e.Restart())
	for seen := map[int]bool{}; len(seen) < names; {
		seen[one("each lock after the restart")] = true
	}
	if n := loginsAt(t, e); n > 5*lockers {
		t.Errorf("%d logins for %d Lockers before each lock was granted again", n, lockers)
	} else {
		t.Logf("%d logins for %d Lockers", n, lockers)
	}
}

// A member forgets its tokens when it restarts, so in a rolling restart only some know a client's.
// The client asks the members in turn, from a random one: hence the many Lockers.
func TestKeepAliveWithATokenThatOneMemberKnows_Long(t *testing.T) {
	t.Parallel()
	e := addUsers(t, testserver.NeedEtcd(t, testserver.EtcdOptions{Members: 3, Durable: true, Args: []string{"--bcrypt-cost=4"}}))
	const ttl = 2 * time.Minute
	held := make([]*lock.Handle, 20)
	for i := range held {
		l, err := lock.Open(t.Context(), "etcd://"+url.UserPassword("app", hard).String()+"@"+strings.Join(e.Addrs(), ",")+"/app")
		must(t, err)
		t.Cleanup(func() { must(t, l.Close()) })
		held[i], err = l.Acquire(expect.Context(t), "n"+strconv.Itoa(i), lock.TTL(ttl))
		must(t, err)
	}
	must(t, e.Members[0].Restart())
	must(t, e.Members[1].Restart())
	time.Sleep(ttl / 24) // until then a renewal may share an earlier keep-alive
	for _, h := range held {
		if err := h.Confirm(t.Context()); err != nil {
			t.Error(err)
		}
	}
}
