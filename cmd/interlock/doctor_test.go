//go:build unix

package main

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestLacks_WeakerStore_NamesEachDifference(t *testing.T) {
	strong := driver.Traits{Guarantees: lock.Guarantees{
		Fencing: lock.FencingConsensus, MinTTL: time.Second, MaxTTL: time.Hour, Survives: driver.FaultRestart | driver.FaultClock,
		FIFO: true, Shared: true, Slots: true, Extend: true, Records: true, Detach: true, Watch: true,
	}}
	weak := driver.Traits{TTLStep: time.Second, Guarantees: lock.Guarantees{
		Backend: "file", Fencing: lock.FencingVolatile, Ends: lock.EndsProcess, MinTTL: 2 * time.Second, MaxTTL: time.Minute, Survives: driver.FaultRestart,
	}}
	want := []string{
		"consensus", "faults: clock jump", "other hosts", "records", "tickets", "read-write", "semaphores", "FIFO",
		"below 2s", "above 1m", "multiple of 1s", "Extend", "grace", "min_hold", "Watch",
	}
	if got := lacks(weak, strong); !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := slices.Concat(lacks(strong, weak), lacks(weak, weak)); len(got) > 0 {
		t.Errorf("a store that is no weaker lacks %q", got)
	}
}

func TestDoctor_NameWithReplicaAndDeadMaster_IsFinding(t *testing.T) {
	master := testserver.NeedRedis(t, testserver.RedisOptions{Own: true})
	_, port, err := net.SplitHostPort(testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: master}).Addr())
	expect.OK(t, err)
	dns.Set("redis.test", "127.0.0.2", "127.0.0.1")
	e := examined{url: "redis://redis.test:" + port}
	if all, err := e.checkUp(expect.Context(t)); err != nil || !hasProblem(all) || !strings.Contains(all[0].What, "is a replica") {
		t.Errorf("got %+v and %v, want the replica as a problem", all, err)
	}
}
