package redisconn

import (
	"fmt"
	"testing"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestParseAccess_OtherSpellings_Apply(t *testing.T) {
	for query, want := range map[string]string{
		"database=2&user=u&pass=p&clientName=shop": `2 u:p "shop" [h]`,
		"tls_verify_node_host=true":                `0 : "" []`, // no other name will do for a node
	} {
		u, err := driver.ParseURL("rediss://h?" + query)
		expect.OK(t, err)
		a := ParseAccess(u, "rediss")
		expect.OK(t, u.Check())
		if got := fmt.Sprintf("%d %s:%s %q %v", a.DB, a.User, a.Password, a.tuning.ClientName, a.hosts); got != want {
			t.Errorf("%s: got %s, want %s", query, got, want)
		}
	}
}
