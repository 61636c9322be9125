// Package e2e tests the command as users run it: built, as a process of its own, on real stores.
package e2e
