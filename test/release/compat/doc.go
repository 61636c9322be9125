// Package compat guards the project's two promises. The tests need the build tag compat, and those
// of the last release need the git history; make compat runs them.
//
// # Programs of the last release keep working
//
// The tests compare the API of every public package with that of lastReleaseCommit, look up each
// name that its manual shows, and type-check its examples against today's code. They let both
// versions contend on each store and fence. They run its command's flags and examples on both
// versions, and compare exit codes, JSON keys and COMMAND's environment. Each guard is tested with
// a planted break.
//
//   - An incompatible change of the API needs a line in exceptions.txt, and CHANGELOG.md must name
//     it. A name that the release's manual shows cannot be removed.
//   - A deliberate change of the command needs an entry in command_exceptions_test.go, which
//     quotes CHANGELOG.md.
//   - Tokens must grow from either version to the other.
//   - After a release, set lastReleaseCommit, remove all these exceptions, and add its new flags
//     and subcommands to command_scripts_test.go.
//
// # Stored data opens in every later release
//
// For each commit that introduced or changed a format, testdata/stored has what that commit left
// on real servers. TestStored loads each fixture into new servers, and uses it through today's
// API. It builds no earlier commit.
//
// scripts/compat -record makes the fixtures: it builds testdata/writer against each commit, runs
// it, and dumps the servers' data. Two things keep the checks independent of the clock:
//
//   - Where tokens also follow the clock, the recording replaces the commit's first token with one
//     from the year 2223, and the commit continues from there. Only the stored token can then
//     explain a greater one.
//   - Times to live are stored as durations. Other expiries are moved by the fixture's age when it
//     is loaded.
//
// The tokens of etcd and ZooKeeper are the server's own counters, so no fixture checks their order.
// TestMixedVersions does.
//
// When stored data changes, add the commit to formats in stored_test.go, and run scripts/compat
// -record=COMMIT. Do not record an earlier format again to make a test pass.
package compat
