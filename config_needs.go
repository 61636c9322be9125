package lock

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// leaderGrace is the default of leader.StopWithin. test/config fails if they differ.
const leaderGrace = 5 * time.Second

// capabilities is what decides whether a Locker accepts a call.
type capabilities struct {
	driver.Traits
	distinctTTLs int            // how many can be in use at a time; 0 if there is no limit
	sides        []capabilities // during a move, those of the two stores
}

// capabilitiesOf takes a Locker that New made.
func capabilitiesOf(l Locker) capabilities {
	inner := unwrap(l).(*locker)
	c := capabilities{Traits: inner.traits}
	switch s := inner.store.(type) {
	case interface{ DistinctTTLs() int }:
		c.distinctTTLs = s.DistinctTTLs()
	case *both:
		for _, side := range s.sides {
			c.sides = append(c.sides, capabilitiesOf(side.Locker))
		}
	}
	return c
}

// stores returns the capabilities of each store that holds the locks.
func (c *capabilities) stores() []capabilities {
	if c.sides != nil {
		return c.sides
	}
	return []capabilities{*c}
}

// checkNeeds returns every need of the entries that c does not meet, and the stores that would.
func (g *entryGroup) checkNeeds(c capabilities) error {
	var errs []error
	for _, e := range g.entries {
		if faults := g.unmetNeeds(e, &c); faults != nil {
			errs = append(errs, entryErrors(append(faults, g.advise(&c, e)), e.name))
		}
	}
	if err := g.checkDistinctTTLs(&c, g.entries); err != nil {
		errs = append(errs, entryErrors([]error{err, g.advise(&c, g.entries...)}, g.names...))
	}
	return errors.Join(errs...)
}

// unmetNeeds returns the errors that e's calls would get, each after the key of its need.
func (g *entryGroup) unmetNeeds(e *entryConfig, c *capabilities) (faults []error) {
	need := func(key string, stated bool, err error) {
		if stated && err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", key, err))
		}
	}
	if c.Fencing < e.Fencing {
		err := tooWeak(c.Guarantees, e.Fencing)
		if c.Fencing != FencingNone {
			err = fmt.Errorf("%w; set the entry's fencing field to accept a lower level", err)
		}
		need("purpose correctness", true, err)
	}
	need("records", e.Records, checkRecords(c.Guarantees))
	need("tickets", e.Tickets, (&settings{detachable: true}).checkKind(c.Guarantees))
	for _, store := range c.stores() {
		need("shared", e.Shared, (&settings{others: driver.Any}).checkKind(store.Guarantees))
		need("slots", e.Slots, (&settings{others: 1}).checkKind(store.Guarantees))
		need("extend", e.Extend, checkExtend(store.Guarantees))
		need("copy_records", !e.CopyRecords.IsZero(), checkRecords(store.Guarantees))
	}
	if _, err := g.defaults(c); err != nil { // every call would repeat it
		return append(faults, err)
	}
	locks, leading := g.calls(e, c)
	for i, s := range locks {
		if err := s.check(&c.Traits); err != nil {
			need("ttls", true, err)
		} else if e.Leader {
			need("leader, which adds a Grace to each TTL", true, leading[i].check(&c.Traits))
		}
	}
	return faults
}

func checkRecords(g Guarantees) error {
	if g.Records {
		return nil
	}
	return unsupported(g, "cannot keep a record of success")
}

func checkExtend(g Guarantees) error {
	if g.Extend {
		return nil
	}
	return unsupported(g, "cannot change the TTL of a held lock")
}

// defaults returns what New would make of g's options on c.
func (g *entryGroup) defaults(c *capabilities) (*setup, error) {
	l := &locker{traits: c.Traits}
	return &l.setup, l.configure(g.allOpts)
}

// calls returns the settings of e's locks: the Locker's defaults, and those with each of e's TTLs.
// If e has a leader, leading has its settings for each of them.
func (g *entryGroup) calls(e *entryConfig, c *capabilities) (locks, leading []settings) {
	defaults, _ := g.defaults(c)
	s := defaults.settings
	for _, s.ttl = range slices.Concat([]time.Duration{s.ttl}, e.ttls) {
		locks = append(locks, s)
		if e.Leader {
			leader := s
			leader.graceIfExpiring = leaderGrace
			leader.resolve(&c.Traits)
			leading = append(leading, leader)
		}
	}
	return locks, leading
}

// checkDistinctTTLs refuses more TTLs than a store has sessions for. A store sees a TTL with its
// Grace. An entry's leader uses one of the entry's TTLs, and it is not known which.
func (g *entryGroup) checkDistinctTTLs(c *capabilities, entries []*entryConfig) error {
	ofLocks, ofLeaders, leaders := map[time.Duration]bool{}, map[time.Duration]bool{}, 0
	for _, e := range entries {
		locks, leading := g.calls(e, c)
		for _, s := range locks {
			ofLocks[s.ttl+s.grace] = true
		}
		for _, s := range leading {
			ofLeaders[s.ttl+s.grace] = true
		}
		if e.Leader {
			leaders++
		}
	}
	maps.DeleteFunc(ofLeaders, func(ttl time.Duration, _ bool) bool { return ofLocks[ttl] })
	leaders = min(leaders, len(ofLeaders))
	for _, store := range c.stores() {
		if store.distinctTTLs == 0 || len(ofLocks)+leaders <= store.distinctTTLs {
			continue
		}
		which := strings.Trim(fmt.Sprint(slices.Sorted(maps.Keys(ofLocks))), "[]")
		if leaders > 0 {
			which += fmt.Sprintf(", and %d for leader, which adds a Grace", leaders)
		}
		return fmt.Errorf("ttls: %w: %s allows %d different TTLs in a Locker, but with its default this one has %d (%s): use fewer, or give an entry a Locker of its own with another ttl in its URL",
			ErrInvalid, store.Backend, store.distinctTTLs, len(ofLocks)+leaders, which)
	}
	return nil
}
