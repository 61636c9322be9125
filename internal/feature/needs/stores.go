package needs

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/feature/pair"
)

// knownStore describes a store on servers with default settings, for when it cannot be asked: it
// is not the configured one, or it is down. test/stores/config compares these with the real stores.
type knownStore struct {
	schemes        string // the first is the store's name
	fencing        driver.Fencing
	minTTL, maxTTL time.Duration
	step           time.Duration
	distinctTTLs   int
	lacks          string // keys of an entry
}

const (
	oneDay     = 24 * time.Hour
	thirtyDays = 30 * oneDay
)

// knownStores leaves out files and memory, which cannot replace a server.
var knownStores = []knownStore{
	{"redis rediss valkey valkeys unix", driver.FencingVolatile, 100 * time.Millisecond, thirtyDays, 0, 0, ""},
	{"redlock redlocks", driver.FencingVolatile, 100 * time.Millisecond, time.Minute, 0, 0, ""},
	{"etcd etcds", driver.FencingConsensus, 2 * time.Second, thirtyDays, time.Second, 4, "extend"},
	{"zookeeper zookeepers zk", driver.FencingConsensus, 12 * time.Second, 40 * time.Second, 0, 4, "extend tickets"},
	{"postgres postgresql", driver.FencingDurable, time.Second, oneDay, 0, 4, "extend tickets records"},
	{"postgres+table postgresql+table", driver.FencingDurable, time.Second, thirtyDays, 0, 0, ""},
	{"mysql mysqls mariadb", driver.FencingNone, time.Second, oneDay, time.Second, 0, "extend tickets records shared"},
	{"mysql+table mysqls+table mariadb+table", driver.FencingDurable, time.Second, thirtyDays, 0, 0, ""},
	{"mongodb mongodb+srv", driver.FencingConsensus, time.Second, thirtyDays, 0, 0, ""},
	{"kubernetes", driver.FencingConsensus, 2 * time.Second, thirtyDays, time.Second, 0, ""},
	{"s3", driver.FencingDurable, 2 * time.Second, thirtyDays, time.Second, 0, ""},
}

func (k knownStore) capabilities() Capabilities {
	has := func(key string) bool { return !strings.Contains(k.lacks, key) }
	c := Capabilities{DistinctTTLs: k.distinctTTLs}
	c.TTLStep = k.step
	c.Guarantees = driver.Guarantees{
		Backend: strings.Fields(k.schemes)[0], Fencing: k.fencing, Ends: driver.EndsClock, MinTTL: k.minTTL, MaxTTL: k.maxTTL,
		Shared: has("shared"), Slots: true, Extend: has("extend"), Records: has("records"), Detach: has("tickets"),
	}
	return c
}

// hasCounter reports whether a store gives tokens only with fencing=counter.
func hasCounter(backend string) bool { return backend == "redis" || backend == "redlock" }

// assume returns the capabilities of url's store. If it is not known, Backend is the scheme.
func assume(url string) (c Capabilities, known bool) {
	u, _, err := driver.Find(url)
	if err != nil {
		return c, false
	}
	i := slices.IndexFunc(knownStores, func(k knownStore) bool { return slices.Contains(strings.Fields(k.schemes), u.Scheme) })
	if i < 0 {
		c.Backend = u.Scheme
		return c, false
	}
	c = knownStores[i].capabilities()
	if c.Backend == "redlock" {
		c.MaxTTL = u.Duration("max_ttl", c.MaxTTL)
	}
	if c.Fencing == driver.FencingVolatile && !u.Has("fencing") {
		c.Fencing = driver.FencingNone
	}
	return c, true
}

// assumedStores returns the capabilities of those of g's stores that are known.
func (g *Group) assumedStores() (stores []Capabilities) {
	for _, url := range []string{g.URL, g.Second} {
		if c, known := assume(url); known {
			stores = append(stores, c)
		}
	}
	return stores
}

// AssumedBackend returns the Guarantees.Backend that g's Locker will have.
func (g *Group) AssumedBackend() string {
	first, _ := assume(g.URL)
	if g.Second == "" {
		return first.Backend
	}
	second, _ := assume(g.Second)
	return pair.Backend(first.Backend, second.Backend)
}

// CheckOffline refuses the needs that g's stores cannot meet, whatever their servers' settings.
func (g *Group) CheckOffline() error {
	stores := g.assumedStores()
	records := g.Second != "" && (len(stores) < 2 || stores[0].Records || stores[1].Records)
	var errs []error
	for _, c := range stores {
		switch c.Backend {
		case "etcd":
			c.MinTTL = time.Second
		case "zookeeper":
			c.MinTTL, c.MaxTTL = 0, math.MaxInt64
			c.DistinctTTLs++ // the default TTL depends on the servers, and may be one of the listed
		}
		if g.Second != "" { // a pair keeps records if either store does, and has tokens from the first
			c.Sides, c.Records, c.Fencing = []Capabilities{c}, records, driver.FencingConsensus
		}
		errs = append(errs, g.Check(c))
	}
	return errors.Join(errs...)
}

// AdviseOnDefaults returns advice if Open's error is probably about a setting such as the URL's ttl.
func (g *Group) AdviseOnDefaults(err error) error {
	if !errors.Is(err, driver.ErrInvalid) {
		return nil
	}
	for _, c := range g.assumedStores() {
		if _, refusal := g.defaults(&c); errors.Is(refusal, driver.ErrInvalid) {
			return g.advise(&c, g.Entries...)
		}
	}
	return nil
}

// advise names the stores that meet all needs of the entries, which current does not.
func (g *Group) advise(current *Capabilities, entries ...*Entry) error {
	var suitable []string
	for _, k := range knownStores {
		if url, ok := g.suggest(k.capabilities(), current, entries); ok {
			suitable = append(suitable, url)
		}
	}
	advice := "no other store meets all these needs"
	if suitable != nil {
		advice = "suitable stores: " + strings.Join(suitable, ", ")
	}
	for _, c := range current.stores() {
		if longest := g.longestTTL(current, entries); c.Backend == "zookeeper" && longest > c.MaxTTL {
			return errors.New(advice + "; ZooKeeper needs a maxSessionTimeout of " + longest.String())
		}
	}
	return errors.New(advice)
}

// makeDurable has the remedy for the stores whose tokens are volatile only because of a server's setting.
var makeDurable = map[string]string{
	"postgres":       "turn on the server's fsync, which is off, as in the containers of many tests",
	"postgres+table": "turn on the server's fsync, which the containers of many tests turn off, or make an UNLOGGED table LOGGED",
	"mysql+table":    "correct the setting that interlock doctor reports, such as innodb_flush_log_at_trx_commit",
}

// adviseOnFencing names all that e must change to accept the tokens of its current store, and the
// risk. It returns nil if they are strong enough, or if the store cannot give any.
func adviseOnFencing(current *Capabilities, e *Entry) error {
	level := current.Fencing
	if level >= e.Fencing {
		return nil
	}
	var changes []string
	backend := current.stores()[0].Backend
	if remedy := makeDurable[backend]; level == driver.FencingVolatile && remedy != "" {
		if e.Fencing > driver.FencingDurable {
			remedy += `, and set "fencing: durable" in the entry`
		}
		return fmt.Errorf(`to stay on %s, %s; in a test, "fencing: volatile" accepts the server as it is`, backend, remedy)
	}
	if level == driver.FencingNone {
		if !hasCounter(backend) {
			return nil
		}
		level = driver.FencingVolatile
		changes = append(changes, "fencing=counter in the URL in place of fencing=none")
	}
	if level < e.Fencing {
		changes = append(changes, fmt.Sprintf(`"fencing: %v" in the entry`, level))
	}
	risk := "a failover or data loss"
	if level == driver.FencingDurable {
		risk = "a failover to a lagging replica"
	}
	return fmt.Errorf("to stay on %s, set %s; tokens can then go backwards after %s", backend, strings.Join(changes, " and "), risk)
}

// suggest reports whether c meets all needs of the entries, and with which URL.
func (g *Group) suggest(c Capabilities, current *Capabilities, entries []*Entry) (url string, ok bool) {
	level := driver.FencingNone
	if defaults, _ := g.defaults(&c); defaults.Fenced || defaults.TokenBase > 0 {
		level = driver.FencingVolatile
	}
	var params []string
	forCorrectness := slices.ContainsFunc(entries, func(e *Entry) bool { return e.Fencing != driver.FencingNone })
	if hasCounter(c.Backend) && level != driver.FencingNone && !forCorrectness {
		params = append(params, "fencing=counter")
	}
	for _, e := range entries {
		level = max(level, e.Fencing)
	}
	if c.Backend == "redlock" {
		longest := g.longestTTL(&c, entries)
		inUse := slices.ContainsFunc(current.stores(), func(s Capabilities) bool { return s.Backend == c.Backend })
		if longest > c.MaxTTL || inUse && longest > current.MaxTTL {
			c.MaxTTL = min(longest, oneDay)
			params = append(params, "max_ttl="+c.MaxTTL.String())
		}
	}
	url = c.Backend + "://"
	switch {
	case params != nil:
		url += "?" + strings.Join(params, "&")
	case c.Backend == "mongodb" && level == driver.FencingConsensus:
		url += " with a replica set"
	case c.Backend == current.Backend: // its servers do not have the default settings
		return "", false
	}
	unmet := slices.ContainsFunc(entries, func(e *Entry) bool { return g.unmetNeeds(e, &c) != nil })
	return url, !unmet && g.checkDistinctTTLs(&c, entries) == nil
}

// longestTTL includes the Grace.
func (g *Group) longestTTL(c *Capabilities, entries []*Entry) (longest time.Duration) {
	for _, e := range entries {
		for _, s := range slices.Concat(g.calls(e, c)) {
			longest = max(longest, s.TTL+s.Grace)
		}
	}
	return longest
}
