package needs

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/settings"
)

func known(backend string) Capabilities {
	return knownStores[slices.IndexFunc(knownStores, func(k knownStore) bool { return k.capabilities().Backend == backend })].capabilities()
}

func groupOf(entries ...*Entry) *Group {
	return &Group{Entries: entries, Options: func(*settings.Locker) error { return nil }}
}

func TestCheck_UnmetNeed_NamesItAndAStoreThatMeetsIt(t *testing.T) {
	for _, c := range []struct {
		store       string
		entry       Entry
		class       error
		key, advice string
	}{
		{"redis", Entry{Fencing: driver.FencingConsensus}, driver.ErrNoToken, "purpose correctness", "suitable stores: etcd://"},
		{"postgres", Entry{Records: true}, driver.ErrUnsupported, "records", ", postgres+table://"},
		{"zookeeper", Entry{Tickets: true}, driver.ErrUnsupported, "tickets", "redis://"},
		{"etcd", Entry{Extend: true}, driver.ErrUnsupported, "extend", "redis://"},
		{"redlock", Entry{TTLs: []time.Duration{time.Hour}}, driver.ErrInvalid, "ttls", "redlock://?max_ttl=1h0m0s"},
		{"zookeeper", Entry{Leader: true, TTLs: []time.Duration{40 * time.Second}}, driver.ErrInvalid, "leader", "maxSessionTimeout of 45s"},
	} {
		c.entry.Name = "jobs"
		g := groupOf(&c.entry)
		err := g.Check(known(c.store))
		if !errors.Is(err, c.class) || !strings.HasPrefix(err.Error(), `locker "jobs": `+c.key) || !strings.Contains(err.Error(), c.advice) {
			t.Errorf("%s on %s: %v", c.key, c.store, err)
		}
		if err := g.Check(known("mongodb")); err != nil {
			t.Errorf("%s on a store that has everything: %v", c.key, err)
		}
	}
}

func TestCheck_DistinctTTLs_CountAcrossEntriesAndOnEachSide(t *testing.T) {
	move := known("redis")
	move.Sides = []Capabilities{known("redis"), known("etcd")}
	three := &Entry{TTLs: []time.Duration{time.Minute, 2 * time.Minute, 3 * time.Minute}}
	for _, c := range []Capabilities{known("etcd"), move} {
		if err := groupOf(three, three).Check(c); err != nil {
			t.Errorf("three and the default: %v", err)
		}
		if err := groupOf(three, &Entry{Leader: true}).Check(c); !errors.Is(err, driver.ErrInvalid) {
			t.Errorf("three, the default and a leader's: %v", err)
		}
	}
}

func TestCheck_WeakFencing_NamesEveryChangeAndTheRisk(t *testing.T) {
	for _, c := range []struct {
		store      string
		has, needs driver.Fencing
		want       string
	}{
		{"redis", driver.FencingNone, driver.FencingConsensus, `fencing=counter in the URL in place of fencing=none and "fencing: volatile" in the entry`},
		{"redlock", driver.FencingNone, driver.FencingVolatile, "fencing=counter in the URL in place of fencing=none"},
		{"redis", driver.FencingVolatile, driver.FencingDurable, `"fencing: volatile" in the entry`},
		{"postgres", driver.FencingDurable, driver.FencingConsensus, `"fencing: durable" in the entry`},
		{"mysql", driver.FencingNone, driver.FencingConsensus, ""},
	} {
		store := known(c.store)
		store.Fencing = c.has
		err := groupOf(&Entry{Fencing: c.needs}).Check(store)
		_, advice, _ := strings.Cut(err.Error(), "to stay on "+c.store+", set ")
		if changes, _, _ := strings.Cut(advice, "; tokens can then go backwards"); changes != c.want {
			t.Errorf("got %v, want the changes %q", err, c.want)
		}
	}
}
