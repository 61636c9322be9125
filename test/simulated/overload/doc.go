// Package overload compares the order in which a Locker serves its waiters with strict order, on
// generated workloads in virtual time. The strict order is a channel in front of each Locker, so
// one build has both.
//
// A workload has up to three classes of callers on one name, with a demand of 0.3 to 10 times its
// capacity. To compare two rules, run both on the same new seeds:
//
//	go test -v ./test/simulated/overload -run Long -first 50000 -seeds 1000
//
// shop_test.go draws shops whose orders lock several articles each, and checks that one stuck article
// does not fail the orders for others. With -v it prints their waits.
package overload
