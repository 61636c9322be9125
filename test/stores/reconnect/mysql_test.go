//go:build linux

package reconnect

import (
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// A name has the addresses of the primary, which requires TLS, and of a server without the user.
func TestMySQLLogin_RefusedOnlyIfItLasts_Long(t *testing.T) {
	t.Parallel()
	d := catalog.Named("mariadb-table").Deploy(t, catalog.Options{Tuned: true, TLS: true})
	m, addr := d.Admin.(*catalog.MySQL), d.Addrs()[0]
	admin := m.Exec(t, m.Primary, "ALTER USER app REQUIRE SSL")
	proxy, name := listen(t, withHost(addr, "127.0.0.2"), addr), newName("127.0.0.2")
	listen(t, withHost(addr, "127.0.0.3"), deployStrangers(t, catalog.Named("mysql"))[0])
	lockers := map[string]lock.Locker{}
	for _, scheme := range []string{"mysql", "mysql+table"} {
		lockers[scheme] = open(t, d.Setup, scheme+"://app:"+catalog.Password+"@"+withHost(addr, name)+"/test?tls=preferred")
	}
	dns.Set(name, "127.0.0.2", "127.0.0.3")

	proxy.SetMode(faultproxy.Refuse)
	proxy.Cut()
	wantOutages(t, "the primary resets connections", lockers)
	proxy.Close()
	wantOutages(t, "the primary is down", lockers)
	proxy = listen(t, proxy.Addr(), addr)
	for what, l := range lockers {
		campaign(t, l, "back").want(t, "the primary is back, "+what, errLed)
	}
	_, err := admin.ExecContext(bounded(t), "ALTER USER app IDENTIFIED BY 'other'")
	must(t, err)
	proxy.Cut()
	for what, l := range lockers {
		campaign(t, l, "refused").want(t, "wrong password, "+what, lock.ErrRefused)
	}
}
