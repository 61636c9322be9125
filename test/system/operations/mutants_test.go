//go:build linux

package operations

import (
	"context"
	"fmt"
	"iter"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// mutant is a cell on the file store or SQLite, with a fault that begins with the action.
type mutant struct {
	name       string
	want       string // in one of the cell's problems; empty if it must pass
	exceptions []Exception

	answer func(*driver.Claim) bool // may answer in the store's place
	alter  func(*driver.Claim)      // may change the store's answer
	do     func(*Cell)

	onSQLite bool // which can detach locks
	// These may change what the store has read or resumed.
	record  func(name string, millis int64) (int64, error)
	inspect func([]driver.Entry) []driver.Entry
	resume  func(*driver.Claim)
}

func mutants() []mutant {
	granted := driver.Answer{State: driver.Granted, Slot: 1}
	unavailable := driver.Answer{Err: lock.ErrUnavailable}
	loses := answerWith(driver.Renew, "holder", ExclusiveLock, driver.Answer{State: driver.Gone, Err: driver.ErrTaken})
	declare := func(e Exception) []Exception { return []Exception{e} }
	return []mutant{
		{name: "correct"},
		{name: "second-holder", want: `two holders: "exclusive"`, answer: answerWith(takeOrRenew, "rival", ExclusiveLock, granted)},
		{name: "writer-beside-reader", want: `two holders: "shared"`, answer: answerWith(takeOrRenew, "rival", SharedLock, granted)},
		{name: "third-slot", want: `two holders: "slots"`, answer: answerWith(takeOrRenew, "rival", SlotsLock, granted)},
		{name: "second-leader", want: `two holders: "leader"`, answer: answerWith(takeOrRenew, "standby", LeaderLock, driver.Answer{State: driver.Granted, Token: 1 << 62})},
		{
			name: "overlap-too-long", want: "two holders", answer: answerWith(takeOrRenew, "rival", ExclusiveLock, granted),
			exceptions: declare(Exception{Outcome: TwoHolders, For: time.Millisecond}),
		},
		{name: "token-repeats", want: "tokens fall", alter: func(c *driver.Claim) { c.Token = min(c.Token, 1) }},
		{name: "loss", want: "locks lost", answer: loses},
		{name: "declared-loss", answer: loses, exceptions: declare(Exception{Outcome: LocksLost})},
		{name: "loss-of-another", want: "locks lost", answer: loses, exceptions: declare(Exception{Outcome: LocksLost, Locks: []string{SharedLock}})},
		{name: "needless-exception", want: "did not occur", exceptions: declare(Exception{Outcome: LocksLost})},
		{name: "standby-refused", want: "leader.Run ended", answer: answerWith(driver.Take, "standby", LeaderLock, driver.Answer{Err: lock.ErrRefused})},
		{name: "standby-stuck", want: "did not take over", answer: answerWith(driver.Take, "standby", LeaderLock, unavailable)},
		{name: "idle-stuck", want: "the idle Locker", answer: answerWith(driver.Take, "idle", "idle-", unavailable)},
		{name: "command-fails", want: "interlock run: exit status", do: func(c *Cell) { c.Store.FencedURL = "file:///dev/null/locks" }},
		{name: "command-elsewhere", want: "got the holder's lock", do: func(c *Cell) { c.Store.URL = "file://" + c.TempDir() }},
		{name: "entry-left", want: "left at the store", answer: answerWith(driver.Free, "holder", ExclusiveLock, driver.Answer{State: driver.Gone})},
		{name: "goroutine-left", want: "goroutines are left", alter: firstTime(func() { go time.Sleep(time.Hour) })},
		{name: "connection-left", want: "connections are left", alter: firstTime(leakConnection)},
		{name: "password-printed", want: "password is shown", alter: firstTime(func() { fmt.Println(catalog.Password) })},
		{name: "record-lost", want: "the record of", record: readAs(RecordedJob, 0, nil)},
		{name: "period-repeats", want: "a period repeats", record: readAs(PeriodicJob, 0, nil)},
		{name: "periods-stop", want: "no period succeeded", record: readAs(PeriodicJob, 0, lock.ErrUnavailable)},
		{name: "follower-stale", want: "does not know the new leader", inspect: showOwner("holder")},
		{name: "follower-sees-none", want: "saw no leader", inspect: hideLeader},
		{name: "shard-moves", want: "leader.Spread gave up", inspect: showMembers(3), do: askForShards},
		{name: "shards-uneven", want: "not spread evenly", inspect: showMembers(2)},
		{
			name: "shard-led-twice", want: `two holders: "` + ShardPrefix, inspect: showMembers(1),
			answer: answerWith(takeOrRenew, "rival", ShardPrefix, driver.Answer{State: driver.Granted, Token: 1 << 62}),
		},
		{name: "member-left", want: "left at the store", answer: answerWith(driver.Free, "holder", SpreadGroup, driver.Answer{State: driver.Gone})},
		{name: "correct-detached", onSQLite: true},
		{name: "detached-taken", want: "got the detached lock", onSQLite: true, answer: answerWith(takeOrRenew, "rival", DetachedLock, granted)},
		{name: "detached-lost", want: "was not resumed", onSQLite: true, resume: func(c *driver.Claim) { c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken} }},
		{name: "detached-left", want: "left at the store", onSQLite: true, answer: answerWith(driver.Free, "after", DetachedLock, driver.Answer{State: driver.Gone})},
	}
}

// takeOrRenew stands for both in answerWith.
const takeOrRenew driver.Op = 255

// answerWith answers one owner's requests for the names that begin with prefix.
func answerWith(op driver.Op, owner, prefix string, answer driver.Answer) func(*driver.Claim) bool {
	return func(c *driver.Claim) bool {
		if c.Owner != owner || !strings.HasPrefix(c.Name, prefix) || c.Op != op && (op != takeOrRenew || c.Op == driver.Free) {
			return false
		}
		c.Answer = answer
		return true
	}
}

// readAs replaces the record of one job.
func readAs(job string, millis int64, err error) func(string, int64) (int64, error) {
	return func(name string, stored int64) (int64, error) {
		if name == job {
			return millis, err
		}
		return stored, nil
	}
}

func showOwner(owner string) func([]driver.Entry) []driver.Entry {
	return func(all []driver.Entry) []driver.Entry {
		for i := range all {
			all[i].Owner = owner
		}
		return all
	}
}

func hideLeader(all []driver.Entry) []driver.Entry {
	return slices.DeleteFunc(all, func(e driver.Entry) bool { return e.Name == LeaderLock })
}

// showMembers makes leader.Spread count n processes.
func showMembers(n int) func([]driver.Entry) []driver.Entry {
	return func(all []driver.Entry) []driver.Entry {
		if len(all) == 0 || !strings.HasPrefix(all[0].Name, SpreadGroup) {
			return all
		}
		all = slices.Repeat(all, n)[:n]
		for i := range all {
			all[i].ID = strconv.Itoa(i)
		}
		return all
	}
}

// askForShards does what a member below its share would.
func askForShards(c *Cell) {
	h, err := c.instance("rival").fenced.TryAcquire(c.running, SpreadGroup+"/members/_wanted", lock.Shared())
	c.Must(err)
	time.Sleep(lock.DefaultTTL / 3)
	c.Must(h.Release(c.running))
}

func firstTime(f func()) func(*driver.Claim) {
	f = sync.OnceFunc(f)
	return func(*driver.Claim) { f() }
}

// leaked keeps the garbage collector from closing what leakConnection opened.
var leaked []any

func leakConnection() {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", listener.Addr().String())
	if err != nil {
		panic(err)
	}
	leaked = append(leaked, listener, conn)
}

type mutantStore struct {
	driver.Store
	driver.Inspector
	driver.Recorder
	driver.Detacher // nil on files, whose Guarantees say so
	mutant

	active *atomic.Bool
}

func (s mutantStore) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		active := s.active.Load()
		if active && s.answer != nil && s.answer(c) {
			continue
		}
		s.Store.Do(ctx, []*driver.Claim{c})
		if active && s.alter != nil {
			s.alter(c)
		}
	}
}

func (s mutantStore) ReadRecord(ctx context.Context, name string) (int64, error) {
	millis, err := s.Recorder.ReadRecord(ctx, name)
	if err == nil && s.active.Load() && s.record != nil {
		return s.record(name, millis)
	}
	return millis, err
}

func (s mutantStore) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	all, err := s.Inspector.Inspect(ctx, name)
	if s.active.Load() && s.inspect != nil {
		all = s.inspect(all)
	}
	return all, err
}

func (s mutantStore) Resume(ctx context.Context, c *driver.Claim) {
	if s.Detacher.Resume(ctx, c); s.resume != nil {
		s.resume(c)
	}
}

func (m mutant) spec() spec {
	active, setup := new(atomic.Bool), "file"
	if m.onSQLite {
		setup = "sqlite-table"
	}
	return spec{
		setup: catalog.Named(setup), exceptions: m.exceptions,
		opener: func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error) {
			store, err := lock.OpenBackend(ctx, url)
			if err != nil {
				return nil, err
			}
			detacher, _ := store.(driver.Detacher)
			return lock.New(mutantStore{store, store.(driver.Inspector), store.(driver.Recorder), detacher, m, active}, opts...)
		},
		action: Action{Operation: Operation(m.name), Do: func(c *Cell) {
			active.Store(true)
			if m.do != nil {
				m.do(c)
			}
			time.Sleep(lock.DefaultTTL / 3) // the rival tries each lock several times
		}},
	}
}

// TestMutants_Long proves that a cell fails for each fault that it claims to find.
func TestMutants_Long(t *testing.T) {
	var cells []spec
	wants := make(map[string]string)
	for _, m := range mutants() {
		cells = append(cells, m.spec())
		wants[m.spec().name()] = m.want
	}
	if runOwnCell(t, cells) {
		return
	}
	buildCommand(t)
	runCells(t, cells, func(t *testing.T, s spec, r result) {
		want := wants[s.name()]
		found := slices.ContainsFunc(r.problems, func(problem string) bool { return strings.Contains(problem, want) })
		if found != (want != "") {
			t.Errorf("the problems are %q, want %q:\n%s", r.problems, want, r.output)
		}
	})
}

// List and Revoke choose between two embedded interfaces: a Detacher is an Inspector too.

var _ driver.Detacher = mutantStore{}

func (s mutantStore) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return s.Inspector.List(ctx, prefix)
}

func (s mutantStore) Revoke(ctx context.Context, e driver.Entry) error {
	return s.Inspector.Revoke(ctx, e)
}
