// Package sim lets worlds of clients, networks and servers live in virtual time,
// and looks for what no fault excuses. The clients are package redis's and package
// redlock's own, over go-redis; the servers are miniredis, which runs the real
// scripts. A smaller world, in engine_test.go, has the engine alone over a store in
// memory, or over package lease; spread_test.go runs leader.Spread there, and move_test.go moves a
// service between several such stores.
//
// A world's calls and faults come from its seed. The Go runtime orders the events of one instant at
// random, so a seed can take several courses.
//
// Only tests import it.
package sim

import "time"

// Options are the settings of a world.
type Options struct {
	For     time.Duration // of virtual time
	Lines   int           // of history, in a failure
	Servers int           // 1 for package redis, 3 or 5 for redlock; 0 leaves it to the seed
	Faults  []Fault       // that happen; nil leaves it to the seed
	Spared  []Fault       // that do not
	Ignored []Rule        // that are not checked
	Jobs    bool          // clients also run jobs once per period, and detach and resume a lock
	Mutant  Mutant
}

// Mutant breaks a store on purpose: the network replaces Old in its scripts by New, which must
// not be longer.
type Mutant struct{ Old, New string }
