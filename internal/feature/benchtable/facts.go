package benchtable

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

type guarantees = driver.Guarantees

func (c comparison) guarantees() Section {
	survives := func(fault driver.Faults) Row {
		return c.guarantee("Survives a "+fault.String(), func(g guarantees) string { return survival(g, fault) })
	}
	return Section{"Declared guarantees", []Row{
		c.row("Store", func(x *result) Cell { return Cell{Text: x.Guarantees.Backend} }),
		c.guarantee("Suits correctness", suitsCorrectness),
		c.guarantee("Fencing tokens", func(g guarantees) string { return g.Fencing.String() }),
		c.setting("Lock ends with connection", func(x *result) string { return yesNo(x.EndsWithConnection) }),
		c.guarantee("Frozen holder's lock ends", frozenLockEnds),
		survives(driver.FaultRestart),
		survives(driver.FaultServer),
		survives(driver.FaultPartition),
		survives(driver.FaultClock),
	}}
}

func (c comparison) features() Section {
	return Section{"Declared features", []Row{
		c.guarantee("Shortest TTL", func(g guarantees) string { return formatTTL(g.MinTTL) }),
		c.guarantee("Longest TTL", func(g guarantees) string { return formatTTL(g.MaxTTL) }),
		c.flag("Extend to another TTL", func(g guarantees) bool { return g.Extend }),
		c.flag("Read-write locks", func(g guarantees) bool { return g.Shared }),
		c.flag("Semaphores", func(g guarantees) bool { return g.Slots }),
		c.flag("Strict FIFO order", func(g guarantees) bool { return g.FIFO }),
		c.flag("Job records", func(g guarantees) bool { return g.Records }),
		c.flag("Tickets", func(g guarantees) bool { return g.Detach }),
	}}
}

func hasFailover(x *result) bool { return x.Failover != nil }

// failover returns no section unless one was measured.
func (c comparison) failover() []Section {
	if !slices.ContainsFunc(c.stores, hasFailover) {
		return nil
	}
	return []Section{{"Measured failover", []Row{
		c.fact("Lock kept", hasFailover, func(x *result) string { return yesNo(x.Failover.LockKept) }),
		c.fact("Two holders", hasFailover, func(x *result) string { return yesNo(x.Failover.TwoHolders) }),
		c.fact("Grants stopped for", hasFailover, func(x *result) string { return formatOutage(x.Failover.Outage) }),
	}}}
}

func (c comparison) crash() Section {
	return Section{"After a holder's crash", []Row{
		c.figure("Recovery", duration, unranked, func(x *result) float64 { return float64(x.Recovery) }),
		c.fact("  measured at a TTL of", isOpen, func(x *result) string { return formatTTL(x.TTL) }),
		c.setting("  grows with the TTL", func(x *result) string { return yesNo(x.RecoveryGrowsWithTTL) }),
		c.setting("Configured TTL", func(x *result) string { return formatTTL(x.ConfiguredTTL) }),
	}}
}

// notes returns the explanations that apply to one of the stores.
func (c comparison) notes() (notes []string) {
	add := func(applies func(guarantees) bool, note string) {
		if slices.ContainsFunc(c.stores, func(x *result) bool { return isOpen(x) && applies(x.Guarantees) }) {
			notes = append(notes, note)
		}
	}
	add(func(g guarantees) bool { return g.Fencing == driver.FencingDurable },
		`Durable tokens can go backwards after a failover to a lagging replica. A config entry for correctness opts in to that risk with "fencing: durable".`)
	add(func(g guarantees) bool { return g.Fencing == driver.FencingVolatile },
		`Volatile tokens can go backwards after a failover or a restart that loses data. A config entry for correctness opts in to that risk with "fencing: volatile".`)
	add(hasTokensOff, "Redis and Redlock issue volatile tokens for a config entry for correctness, or if the URL has the parameter fencing=counter.")
	plainFigures := "Their figures without tokens come from a second Locker without that parameter."
	if slices.ContainsFunc(c.stores, paidForTokens) {
		plainFigures = "To measure them without tokens, leave that parameter out."
	}
	add(AlwaysPaysForTokens, "With fencing=counter, every lock on Redis and Redlock gets a token. "+plainFigures)
	add(lacksCluster, `A store that survives a fault "with 3 servers" did not have three usable ones here. Replication makes it slower.`)
	if slices.ContainsFunc(c.stores, func(x *result) bool { return x.EndsWithConnection }) {
		notes = append(notes, "A lock that ends with its connection is free soon after its process crashes, but a healthy holder loses it "+
			"when the connection breaks. If the whole host dies, recovery takes the TTL or longer.")
	}
	add(func(g guarantees) bool { return g.Backend == "postgres" || g.Backend == "mysql" },
		"On Postgres and MySQL, the slower SQL table (postgres+table://, mysql+table://) has job records and tickets, and its locks outlast a connection.")
	declared := "Guarantees, features and whether recovery grows with the TTL are what each store declares, and are not measured."
	if slices.ContainsFunc(c.stores, hasFailover) {
		notes = append(notes, "For the failover, each store ran on other, replicated servers, and its leader was killed while a lock was held. "+
			"The replicas were up to date: one that lags also loses locks on Redis and the SQL table. Redis and Postgres promote a replica after 5 s here.",
			"Two holders means that a waiter got the lock before its TTL was over. The first holder may have been told by then, but only a fence stops a write that is under way.")
	} else {
		declared += " To measure a failover, use storetest.Compare."
	}
	return append(notes,
		declared,
		"A restart is a crash of all servers. In a partition, the servers are cut off from each other.",
		"Job records run a job once per period. Tickets pass a lock to a later process.",
		"Hand-off is the time from a release until a waiter has the lock, and recovery the time from a crash. If recovery grows with the TTL, expect it to take about the configured TTL.")
}

func hasTokensOff(g guarantees) bool {
	return isRedis(g.Backend) && g.Fencing == driver.FencingNone
}

// TokenSkipper is a Locker that takes the locks which ask for no token without fencing=counter.
type TokenSkipper interface{ SkipsTokens() }

// AlwaysPaysForTokens reports whether even the locks that ask for no token are slower than they
// would be with the store's tokens turned off.
func AlwaysPaysForTokens(g guarantees) bool {
	issuer, _, _ := strings.Cut(g.Backend, "+") // during a move
	return isRedis(issuer) && g.Fencing != driver.FencingNone
}

func isRedis(backend string) bool { return backend == "redis" || backend == "redlock" }

func survival(g guarantees, fault driver.Faults) string {
	needsCluster := fault == driver.FaultServer || fault == driver.FaultPartition
	if needsCluster && lacksCluster(g) {
		return "with 3 servers"
	}
	return yesNo(g.Survives&fault != 0)
}

func lacksCluster(g guarantees) bool {
	canCluster := slices.Contains([]string{"redlock", "etcd", "zookeeper", "mongodb"}, g.Backend)
	return canCluster && g.Survives&driver.FaultServer == 0
}

// suitsCorrectness says whether a config entry with that purpose accepts the store.
func suitsCorrectness(g guarantees) string {
	if g.Fencing == driver.FencingVolatile || g.Fencing == driver.FencingDurable {
		return "opt-in"
	}
	return yesNo(g.Fencing == driver.FencingConsensus)
}

func frozenLockEnds(g guarantees) string {
	if g.Ends == driver.EndsClock {
		return "after TTL"
	}
	return "never"
}

func isOpen(x *result) bool { return x.Guarantees.MaxTTL > 0 }

// fact leaves the cell of a store empty if the answer is not known.
func (c comparison) fact(label string, isKnown func(*result) bool, of func(*result) string) Row {
	return c.row(label, func(x *result) Cell {
		if !isKnown(x) {
			return Cell{}
		}
		return Cell{Text: of(x)}
	})
}

func (c comparison) guarantee(label string, of func(guarantees) string) Row {
	return c.fact(label, isOpen, func(x *result) string { return of(x.Guarantees) })
}

func (c comparison) flag(label string, has func(guarantees) bool) Row {
	return c.guarantee(label, func(g guarantees) string { return yesNo(has(g)) })
}

// setting is a fact that a wrapper of the Locker can hide.
func (c comparison) setting(label string, of func(*result) string) Row {
	return c.fact(label, func(x *result) bool { return x.ConfiguredTTL > 0 }, of)
}

func yesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// formatOutage hides the time between two of the measurement's locks.
func formatOutage(d time.Duration) string {
	if d < 100*time.Millisecond {
		return "< 100ms"
	}
	return FormatDuration(d)
}

// formatTTL writes d exactly, as a URL accepts it.
func formatTTL(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dmin", d/time.Minute)
	}
	return d.String()
}
