//go:build linux

package operations

import (
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestDeclarations(t *testing.T) {
	if _, err := declared.plan(catalog.All()); err != nil {
		t.Error(err)
	}
}

func TestPlan_NarrowestDeclarationCounts(t *testing.T) {
	setups := []catalog.Setup{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	d := declarations{
		actions: []Action{
			{Operation: Restart, On: everywhere, Takes: 1},
			{Operation: Restart, On: named("a"), Takes: 2},
			{Operation: Restart, Variant: "other", On: named("a", "c"), Takes: 3},
		},
		absences: []absence{{named("c"), Restart, "It cannot."}},
	}
	m, err := d.plan(setups)
	var got []string
	for _, cell := range m.cells {
		got = append(got, cell.name()+" "+cell.action.Takes.String())
	}
	if want := []string{"a/restart 2ns", "a/restart-other 3ns", "b/restart 1ns"}; !slices.Equal(got, want) {
		t.Errorf("the cells are %q, want %q", got, want)
	}
	d.actions = append(d.actions, d.actions[1])
	d.exceptions = []Exception{{On: named("c"), In: []Operation{Restart}, Outcome: LocksLost, Because: "It forgets."}}
	_, more := d.plan(setups)
	for want, err := range map[string]error{"b/failover has no action": err, "a/restart has two actions": more, "applies to no cell": more} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
