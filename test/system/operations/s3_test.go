//go:build linux

package operations

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// s3SecondKey has the password and the policy of the catalog's user.
const s3SecondKey = "second"

func init() {
	all, seaweed := onPage("s3"), named("s3")
	lacks(all, "Clients of a bucket see no primary, shards, transactions or schema.", Switchover, Failover, Resharding, OpenTransaction, Migration)
	var gateway s3Gateway
	var profile s3Profile
	define(
		Action{Operation: Restart, Variant: "crash", On: all, Takes: time.Minute, Do: func(c *Cell) {
			c.Must(s3Of(c).Kill())
			c.Must(s3Of(c).Restart())
		}},
		Action{Operation: CannotServe, Variant: "throttled", On: all, Takes: 40 * time.Second, Routed: true, Prepare: gateway.start, Do: func(c *Cell) {
			gateway.refuse(c, s3Refusal{http.StatusServiceUnavailable, "SlowDown", ""})
			gateway.refusal.Store(nil)
		}},
		Action{Operation: NewMember, On: all, Takes: 40 * time.Second, Routed: true, Prepare: gateway.start, Do: func(c *Cell) {
			new(s3Gateway).start(c)
			gateway.server.Close()
			c.AwaitRenewals()
		}},
		Action{Operation: StoreFull, On: all, Takes: time.Minute, Do: func(c *Cell) {
			c.Must(s3Of(c).SetFull(c.Bounded(), true))
			time.Sleep(lock.DefaultTTL + time.Second)
			c.Must(s3Of(c).SetFull(c.Bounded(), false))
		}},
		Action{Operation: NewPassword, On: all, Takes: time.Minute, Prepare: func(c *Cell) { profile.use(c, 30*time.Second) }, Do: func(c *Cell) {
			oldKeyExpires := profile.expires
			s3Allow(c, s3SecondKey)
			profile.issue(c, s3SecondKey, time.Hour)
			time.Sleep(max(0, time.Until(oldKeyExpires)) + 5*time.Second) // requests with the old key end
			c.Must(s3Of(c).RemoveUser(c.Bounded(), catalog.User))
			c.AwaitRenewals()
		}},
		Action{Operation: NewPassword, Variant: "fixed-key", On: all, Takes: 80 * time.Second, Do: func(c *Cell) {
			s3Allow(c, s3SecondKey)
			replaceInURLs(c, "//"+catalog.User+":", "//"+s3SecondKey+":")
			c.Must(s3Of(c).RemoveUser(c.Bounded(), catalog.User))
			c.AwaitRenewals()
		}},
		Action{Operation: NewPassword, Variant: "right-revoked", On: all, Takes: 50 * time.Second, Do: func(c *Cell) {
			c.Must(s3Of(c).AddUser(c.Bounded(), catalog.User, catalog.Password, "s3:GetObject", "s3:ListBucket"))
			time.Sleep(shortOutage)
			s3Allow(c, catalog.User)
		}},
		Action{
			Operation: TokenExpires, On: all, Takes: 40 * time.Second, Routed: true,
			Prepare: func(c *Cell) { gateway.start(c); profile.use(c, time.Hour) },
			Do: func(c *Cell) { // the shortest life of a real session is 15 minutes
				s3Allow(c, s3SecondKey)
				gateway.refuse(c, s3Refusal{http.StatusBadRequest, "ExpiredToken", catalog.User + "/"})
				profile.issue(c, s3SecondKey, time.Hour)
			},
		},
	)
	const fixedKey = "Each request needs the access key, and a Locker knows only the one in its URL. Delete that after the last deploy."
	except(
		Exception{
			On: seaweed, In: []Operation{Restart}, Outcome: LocksLost, Maybe: true,
			Because: "SeaweedFS accepts no write for about 20 s after its master has started, and a renewal is a write. Use a TTL of 90 s.",
		},
		Exception{
			On: all.but(seaweed), In: []Operation{NoConnections}, Outcome: LocksLost, Maybe: true,
			Because: "MinIO closes the connection after each conditional write that fails, as some do whenever processes compete for a name. Without new connections, none is left for renewals.",
		},
		Exception{On: all, In: []Operation{StoreFull}, Outcome: LocksLost, Because: "A renewal is a write, and a bucket that is over its quota accepts none."},
		Exception{On: all, In: []Operation{NewPassword}, Variants: []string{"fixed-key"}, Outcome: LocksLost, Because: fixedKey},
		Exception{On: all, In: []Operation{NewPassword}, Variants: []string{"fixed-key"}, Outcome: Refused, Because: fixedKey},
		Exception{
			On: all, In: []Operation{NewPassword}, Variants: []string{"right-revoked"}, Outcome: Refused,
			Because: "The server checks the policy with each request. Held locks are kept if the right is back within half the TTL.",
		},
	)
}

func s3Of(c *Cell) *catalog.S3 { return c.Store.Admin.(*catalog.S3) }

// s3Allow gives a key the policy of the page.
func s3Allow(c *Cell, key string) {
	c.Must(s3Of(c).AddUserWithPolicy(c.Bounded(), key, catalog.Password, s3Of(c).Policy))
}

// s3Profile is a profile of the AWS SDK whose credential_process prints a file.
type s3Profile struct {
	file    string
	expires time.Time // of the latest key
}

// use replaces the key of the URLs by the profile.
func (p *s3Profile) use(c *Cell, life time.Duration) {
	p.file = filepath.Join(c.TempDir(), "key")
	p.issue(c, catalog.User, life)
	c.Must(os.WriteFile(p.file+".config", []byte("[profile rotated]\ncredential_process = cat "+p.file+"\n"), 0o600))
	c.Setenv("AWS_CONFIG_FILE", p.file+".config")
	replaceInURLs(c, catalog.User+":"+catalog.Password+"@", "")
	replaceInURLs(c, "?", "?profile=rotated&")
}

func (p *s3Profile) issue(c *Cell, key string, life time.Duration) {
	p.expires = time.Now().Add(life)
	text := fmt.Appendf(nil, `{"Version": 1, "AccessKeyId": %q, "SecretAccessKey": %q, "Expiration": %q}`, key, catalog.Password, p.expires.Format(time.RFC3339))
	c.Must(os.WriteFile(p.file+".new", text, 0o600))
	c.Must(os.Rename(p.file+".new", p.file))
}

// s3Gateway is an HTTP proxy, for those of Amazon's errors that the servers cannot be made to give.
type s3Gateway struct {
	server  *httptest.Server
	refusal atomic.Pointer[s3Refusal]
	refused atomic.Bool
}

type s3Refusal struct {
	status    int
	code      string
	keyPrefix string // of the requests that get it
}

// start points the server's host name at the gateway.
func (g *s3Gateway) start(c *Cell) {
	addr := s3Of(c).Addrs()[0]
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", addr },
		Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true},
	}
	g.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refusal := g.refusal.Load()
		if refusal == nil || !strings.Contains(r.Header.Get("Authorization"), "Credential="+refusal.keyPrefix) {
			proxy.ServeHTTP(w, r)
			return
		}
		g.refused.Store(true)
		http.Error(w, "<Error><Code>"+refusal.code+"</Code></Error>", refusal.status)
	}))
	c.Cleanup(g.server.Close)
	c.Move(addr, g.server.Listener.Addr().String())
}

// refuse begins a refusal, and returns when it has lasted for a short outage.
func (g *s3Gateway) refuse(c *Cell, refusal s3Refusal) {
	g.refusal.Store(&refusal)
	time.Sleep(shortOutage)
	if !g.refused.Load() {
		c.problem("no request got %s", refusal.code)
	}
}
