// Package compat checks today's code against each commit in releases.txt: its API,
// its examples, its command's invocations, and its processes on shared stores. It also
// checks releasing, and each way of installing. The tests need the build tag compat and
// the git history; scripts/compat runs them.
//
// For each release they run apidiff on every public package, type-check its examples against
// today's code, and let both versions contend on each store and fence. They run its command's
// flags and examples on both versions, and compare exit codes, JSON keys and COMMAND's
// environment. Each guard is tested with a planted break.
//
// When you change the code:
//
//   - Keep the internal identifiers that the last release's nested modules use: they must build
//     on today's root module. "go doc" must still show that release's types, fields and methods.
//   - An incompatible change of the API needs a line in exceptions.txt, and docs/upgrading.md
//     must name it.
//   - A deliberate change of the command needs an entry in command_exceptions_test.go, which
//     quotes docs/upgrading.md or the changelog.
//   - In docs/upgrading.md, put a step under the last release that needs it, as in "From v1.0.0
//     or earlier". Steps for all but the last two releases move to docs/internals/older-releases.md.
package compat
