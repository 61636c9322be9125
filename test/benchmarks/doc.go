// Package benchmarks measures Interlock beside a bare client and beside other
// libraries for locks.
//
// Each benchmark takes its contestants in turns, round by round, on the same
// server, and reports medians over the rounds: on a machine that others use too,
// a ratio within one round means something where a time does not.
//
// A proxy before each server adds a round-trip time, by default 1 ms. Lockers are
// at least ten seconds old, except with -short.
//
//	go test -run='^$' -bench=. -benchtime=7x             # seven rounds
//	go test -run='^$' -bench=Etcd -benchtime=7x -rtt=0   # one store, on loopback
//	go test -run='^$' -bench=Redis/HandOff -benchtime=7x # one workload
//	go test -run='^$' -bench=Modes/etcd/Go -benchtime=3x # a store's modes, without the command
//
// With -update they write docs/internals/speed.md, which has the command.
package benchmarks
