//go:build linux

package operations

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// Condition is something that holds while an operation runs. Its value is its name in -run.
type Condition string

// The conditions; see [conditions] for what they mean.
const (
	TLSRequired        Condition = "tls"
	Latency            Condition = "latency"
	ManyLocks          Condition = "many-locks"
	ShortDeadlines     Condition = "short-deadlines"
	ConnectionsRefused Condition = "no-connections"
)

// roundTrip is the time that Latency adds.
const roundTrip = 20 * time.Millisecond

// condition is how a cell brings a Condition about. Each function may be nil.
type condition struct {
	name    Condition
	meaning string
	on      Selector // the set-ups that can have it

	adapt   func(*Action) // before the servers start
	prepare func(*Cell)   // before Action.Prepare
	begin   func(*Cell)   // when the application runs, before Action.Do
	end     func(*Cell)   // after Action.Do
}

// conditions begin in this order.
var conditions = []condition{
	{
		name: TLSRequired, meaning: "The servers accept only TLS. Clients of Postgres and MySQL merely prefer it.",
		on:    networked.but(named("*-pgbouncer", "redis-client", "postgres-table-p*", "s3-minio")),
		adapt: func(a *Action) { a.Options.TLS = true }, prepare: requireTLS,
	},
	{name: Latency, meaning: "A round trip takes 20 ms.", on: networked, adapt: routed},
	{
		name: ManyLocks, meaning: "The holder has 2,000 more locks. On S3 and Kubernetes their TTL is 2 minutes.",
		on: everywhere, begin: holdManyLocks,
	},
	{
		name: ShortDeadlines, meaning: "Other callers of the holder's Locker give up each call after 50 ms.",
		on: everywhere, begin: startShortCalls,
	},
	{
		name: ConnectionsRefused, meaning: "The servers refuse new connections until the operation is over. Meanwhile a new process or an idle Locker may get no lock.",
		on: networked, adapt: routed,
		begin: func(c *Cell) { c.setMode(faultproxy.Refuse) }, end: func(c *Cell) { c.setMode(faultproxy.Pass) },
	},
}

func init() {
	reconnecting := []Operation{Restart, Switchover, Failover, NewMember, Resharding, DNSOutage}
	const needsConnection = "A Locker that has no connection to a serving member, and can open none, renews and acquires nothing."
	except(
		Exception{On: networked, In: reconnecting, Under: ConnectionsRefused, Outcome: LocksLost, Maybe: true, Because: needsConnection},
		Exception{On: networked, In: reconnecting, Under: ConnectionsRefused, Outcome: NoNewLocks, Maybe: true, Because: needsConnection},
	)
}

func routed(a *Action) { a.Routed = true }

// under reports whether a cell has a condition.
func (s spec) under(name Condition) bool {
	return slices.ContainsFunc(s.conditions, func(c condition) bool { return c.name == name })
}

// eachCondition runs one step of the cell's conditions.
func (c *Cell) eachCondition(step func(condition) func(*Cell)) {
	for _, cond := range c.conditions {
		if do := step(cond); do != nil {
			do(c)
		}
	}
}

// requireTLS forbids plain text where a server speaks both, and completes the URLs.
func requireTLS(c *Cell) {
	certs := c.Store.Certs
	switch admin := c.Store.Admin.(type) {
	case *catalog.Postgres:
		file := filepath.Join(admin.Primary.Dir(), "pg_hba.conf")
		rules := "hostssl all " + catalog.User + " 127.0.0.0/8 scram-sha-256\nhost all,replication postgres 127.0.0.0/8 trust\n"
		c.Must(os.WriteFile(file, []byte(rules), 0o600))
		pgExec(c, "SELECT pg_reload_conf()")
	case *catalog.MySQL:
		admin.Exec(c, admin.Primary, "ALTER USER "+catalog.User+" REQUIRE SSL")
		replaceInURLs(c, "mysqls", "mysql")
		addToURLs(c, "ssl-mode=PREFERRED")
	case *catalog.MongoDB:
		replaceInURLs(c, "tls=true", "tlsCAFile="+certs.CA)
	case *catalog.S3:
		addToURLs(c, "ca="+certs.CA)
	case *catalog.Kubernetes: // it speaks nothing else
	default:
		addToURLs(c, "ca="+certs.CA+"&cert="+certs.Cert+"&key="+certs.Key)
	}
}

// addToURLs adds parameters for the Lockers and commands that start later.
func addToURLs(c *Cell, query string) {
	c.Store.URL = catalog.WithQuery(c.Store.URL, query)
	if c.Store.FencedURL != "" {
		c.Store.FencedURL = catalog.WithQuery(c.Store.FencedURL, query)
	}
}

// parseConditions reads a list such as "tls,latency".
func parseConditions(list string) (names []Condition) {
	for name := range strings.SplitSeq(list, ",") {
		names = append(names, Condition(name))
	}
	return names
}
