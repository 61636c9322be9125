// Package compat checks today's code against each commit in releases.txt: its API,
// its examples, its command's invocations, and its processes on shared stores. It also
// checks releasing, and each way of installing. The tests need the build tag compat and
// the git history; scripts/compat runs them.
package compat
