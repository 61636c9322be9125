// Package inspect tests on every store what conformance leaves optional: that Inspect, List and a
// refusal know for how long a lock has been held, and that List can count waiters.
package inspect
