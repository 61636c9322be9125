//go:build linux

package reconnect

import (
	"testing"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestRun_RememberedAddressRefuses_Long(t *testing.T)  { rememberedAddresses(t, false) }
func TestRun_RememberedAddressRefuses_Extra(t *testing.T) { rememberedAddresses(t, true) }

func rememberedAddresses(t *testing.T, extra bool) {
	for _, s := range catalog.Stores() {
		if s.Extra == extra && s.Name != "file" {
			t.Run(s.Name, func(t *testing.T) {
				t.Parallel()
				rememberedAddress(t, s)
			})
		}
	}
}

// While DNS fails, servers that do not know the user get the addresses. The names then come back
// with new addresses.
func rememberedAddress(t *testing.T, s catalog.Setup) {
	type route struct {
		name, server string
		proxy        *faultproxy.Proxy
	}
	var routes []*route
	d := s.Deploy(t, catalog.Options{Tuned: true, Route: func(addr string) string {
		r := &route{newName("127.0.0.2"), addr, listen(t, withHost(addr, "127.0.0.2"), addr)}
		routes = append(routes, r)
		return withHost(addr, r.name)
	}})
	if s.Name == "redlock" {
		d.URL = catalog.WithQuery(d.URL, "quarantine=off")
	}
	strangers := deployStrangers(t, s)
	l := open(t, s, d.URL)
	campaign(t, l, "before").want(t, "before the outage", errLed)

	for i, r := range routes {
		dns.Fail(r.name)
		r.proxy.Close()
		r.proxy = listen(t, r.proxy.Addr(), strangers[i])
	}
	standby := campaign(t, l, "election")
	expect.Within(t, timeout, "a request to the stranger", func() bool { return routes[0].proxy.Requests() > 0 })
	wantOutage(t, "TryAcquire", l)
	if _, err := leader.Of(bounded(t), l, "election"); !isTemporary(err) {
		t.Errorf("leader.Of: got %v, want ErrUnavailable", err)
	}

	for _, r := range routes {
		listen(t, withHost(r.server, "127.0.0.3"), r.server)
		dns.Set(r.name, "127.0.0.3")
	}
	standby.want(t, "after the outage", errLed)
}

// deployStrangers returns the addresses of servers that refuse the user of another Deployment.
func deployStrangers(t *testing.T, s catalog.Setup) []string {
	if s.Name == "s3" {
		return testserver.NeedMinIO(t).Addrs()
	}
	lacksUser := s.Name == "redis" || s.Name == "redlock" || s.Name == "mongodb"
	d := s.Deploy(t, catalog.Options{Tuned: true, Prefix: "other", NoLogin: lacksUser})
	switch admin := d.Admin.(type) {
	case *catalog.Postgres:
		admin.Exec(t, admin.Primary, "ALTER ROLE app PASSWORD 'other'")
	case *catalog.MySQL:
		admin.Exec(t, admin.Primary, "DROP USER app")
	}
	return d.Addrs()
}
