package lease

import (
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestEpoch_OtherKindOfWriteVoidsLatePatches(t *testing.T) {
	for name, write := range map[string]func(*storage){
		"a writer queues":         func(s *storage) { s.queue("writer", 0) },
		"a writer takes over":     func(s *storage) { time.Sleep(ttl); s.hold("writer", 0) },
		"a store without patches": func(s *storage) { s.config.Patches = false; s.queue("writer", 0) },
	} {
		runCase(t, name, Config{Patches: true}, func(t *testing.T, s *storage) {
			s.hold("reader", driver.Any)
			s.failNext(loseRequest)
			s.ask(claim("late", driver.Any), driver.Take, driver.Unknown)
			late := s.lastSent()
			if write(s); late.Patch == nil || s.accepts(late) {
				t.Errorf("the patch %+v applies to %+v", late.Patch, s.record())
			}
		})
	}
}

func TestEpoch_UnsuitableRecordIsNotPatched(t *testing.T) {
	one := []Entry{{ID: "a", Others: 8, Slot: 1, Until: later}}
	other := []Entry{{ID: "b", Others: driver.Any, Until: later, TTL: 1000}}
	for name, prepare := range map[string]func(*storage){
		"empty":                         func(s *storage) { s.set(Record{Epoch: 7}) },
		"no epoch":                      func(s *storage) { s.set(Record{Holders: one}) },
		"holder of another kind":        func(s *storage) { s.set(Record{Epoch: 7, Holders: other}) },
		"waiter of another kind":        func(s *storage) { s.set(Record{Epoch: 7, Holders: one, Waiters: other}) },
		"expired entry of another kind": func(s *storage) { s.set(Record{Epoch: 7, Holders: one, Waiters: []Entry{{ID: "b"}}}) },
		"formatted differently": func(s *storage) {
			s.hold("a", 8)
			s.put(lockKey, strings.ReplaceAll(s.records[lockKey].Data, `"waiters":`, `"waiters": `))
		},
	} {
		runCase(t, name, Config{Patches: true}, func(t *testing.T, s *storage) {
			prepare(s)
			if s.hold("new", 8); s.lastSent().Patch != nil {
				t.Errorf("got the patch %+v", s.lastSent().Patch)
			}
		})
	}
}

func TestEpoch_ContendedSwapStopsPatchesAndThenWrites(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(t *testing.T, s *storage) {
		s.hold("reader", driver.Any)
		epoch := s.record().Epoch
		s.failNext(conflict, conflict, func(c Change) (Receipt, error) {
			receipt := s.apply(c)
			if r := s.record(); r.Epoch == epoch || r.PatchFrom == 0 {
				t.Errorf("%s still accepts patches", r.encode())
			}
			return receipt, nil
		})
		s.hold("slot", 1)
		s.wantEntries("reader slot", "")
	})
}
