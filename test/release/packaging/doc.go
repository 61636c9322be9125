// Package packaging checks releasing, the pins between modules, the versions that a user gets, and
// each way of installing, with the README's commands. The tests need the build tag compat and the
// git history; make packaging runs them. Most work on a clone of HEAD, so commit first.
package packaging
