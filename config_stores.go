package lock

import (
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// knownStore describes a store on servers with default settings, for when it cannot be asked: it
// is not the configured one, or it is down. test/config compares these with the real stores.
type knownStore struct {
	schemes        string // the first is the store's name
	fencing        Fencing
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
	{"redis rediss valkey valkeys unix", FencingVolatile, 100 * time.Millisecond, thirtyDays, 0, 0, ""},
	{"redlock redlocks", FencingVolatile, 100 * time.Millisecond, time.Minute, 0, 0, ""},
	{"etcd etcds", FencingConsensus, 2 * time.Second, thirtyDays, time.Second, 4, "extend"},
	{"zookeeper zookeepers zk", FencingConsensus, 12 * time.Second, 40 * time.Second, 0, 4, "extend tickets"},
	{"postgres postgresql", FencingDurable, time.Second, oneDay, 0, 4, "extend tickets records"},
	{"postgres+table postgresql+table", FencingDurable, time.Second, thirtyDays, 0, 0, ""},
	{"mysql mysqls mariadb", FencingNone, time.Second, oneDay, time.Second, 0, "extend tickets records shared"},
	{"mysql+table mysqls+table mariadb+table", FencingDurable, time.Second, thirtyDays, 0, 0, ""},
	{"mongodb mongodb+srv", FencingConsensus, time.Second, thirtyDays, 0, 0, ""},
	{"kubernetes", FencingConsensus, 2 * time.Second, thirtyDays, time.Second, 0, ""},
	{"s3", FencingDurable, 2 * time.Second, thirtyDays, time.Second, 0, ""},
}

func (k knownStore) capabilities() capabilities {
	has := func(key string) bool { return !strings.Contains(k.lacks, key) }
	return capabilities{distinctTTLs: k.distinctTTLs, Traits: driver.Traits{TTLStep: k.step, Guarantees: Guarantees{
		Backend: strings.Fields(k.schemes)[0], Fencing: k.fencing, Ends: EndsClock, MinTTL: k.minTTL, MaxTTL: k.maxTTL,
		Shared: has("shared"), Slots: true, Extend: has("extend"), Records: has("records"), Detach: has("tickets"),
	}}}
}

// assume returns the capabilities of url's store. If it is not known, Backend is the scheme.
func assume(url string) (c capabilities, known bool) {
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
	if c.Fencing == FencingVolatile && !u.Has("fencing") {
		c.Fencing = FencingNone
	}
	return c, true
}

// assumedStores returns the capabilities of those of g's stores that are known.
func (g *entryGroup) assumedStores() (stores []capabilities) {
	for _, url := range []string{g.url, g.second} {
		if c, known := assume(url); known {
			stores = append(stores, c)
		}
	}
	return stores
}

// assumedBackend returns the Guarantees.Backend that g's Locker will have.
func (g *entryGroup) assumedBackend() string {
	first, _ := assume(g.url)
	if g.second == "" {
		return first.Backend
	}
	second, _ := assume(g.second)
	return first.Backend + "+" + second.Backend
}

// checkNeedsOffline refuses the needs that g's stores cannot meet, whatever their servers' settings.
func (g *entryGroup) checkNeedsOffline() error {
	stores := g.assumedStores()
	records := g.second != "" && (len(stores) < 2 || stores[0].Records || stores[1].Records)
	var errs []error
	for _, c := range stores {
		switch c.Backend {
		case "etcd":
			c.MinTTL = time.Second
		case "zookeeper":
			c.MinTTL, c.MaxTTL = 0, math.MaxInt64
			c.distinctTTLs++ // the default TTL depends on the servers, and may be one of the listed
		}
		if g.second != "" { // a pair keeps records if either store does, and has tokens from the first
			c.sides, c.Records, c.Fencing = []capabilities{c}, records, FencingConsensus
		}
		errs = append(errs, g.checkNeeds(c))
	}
	return errors.Join(errs...)
}

// adviseOnDefaults returns advice if Open's error is probably about a setting such as the URL's ttl.
func (g *entryGroup) adviseOnDefaults(err error) error {
	if !errors.Is(err, ErrInvalid) {
		return nil
	}
	for _, c := range g.assumedStores() {
		if _, refusal := g.defaults(&c); errors.Is(refusal, ErrInvalid) {
			return g.advise(&c, g.entries...)
		}
	}
	return nil
}

// advise names the stores that meet all needs of the entries, which current does not.
func (g *entryGroup) advise(current *capabilities, entries ...*entryConfig) error {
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

// suggest reports whether c meets all needs of the entries, and with which URL.
func (g *entryGroup) suggest(c capabilities, current *capabilities, entries []*entryConfig) (url string, ok bool) {
	level := FencingNone
	if defaults, _ := g.defaults(&c); defaults.fenced || defaults.tokenBase > 0 {
		level = FencingVolatile
	}
	for _, e := range entries {
		level = max(level, e.Fencing)
	}
	var params []string
	if c.Fencing == FencingVolatile && level != FencingNone {
		params = append(params, "fencing=counter")
	}
	if c.Backend == "redlock" {
		longest := g.longestTTL(&c, entries)
		if longest > c.MaxTTL || strings.Contains(current.Backend, c.Backend) && longest > current.MaxTTL {
			c.MaxTTL = min(longest, oneDay)
			params = append(params, "max_ttl="+c.MaxTTL.String())
		}
	}
	url = c.Backend + "://"
	switch {
	case params != nil:
		url += "?" + strings.Join(params, "&")
	case c.Backend == "mongodb" && level == FencingConsensus:
		url += " with a replica set"
	case c.Backend == current.Backend: // its servers do not have the default settings
		return "", false
	}
	unmet := slices.ContainsFunc(entries, func(e *entryConfig) bool { return g.unmetNeeds(e, &c) != nil })
	return url, !unmet && g.checkDistinctTTLs(&c, entries) == nil
}

// longestTTL includes the Grace.
func (g *entryGroup) longestTTL(c *capabilities, entries []*entryConfig) (longest time.Duration) {
	for _, e := range entries {
		for _, s := range slices.Concat(g.calls(e, c)) {
			longest = max(longest, s.ttl+s.grace)
		}
	}
	return longest
}
