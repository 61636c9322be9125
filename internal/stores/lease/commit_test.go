package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

func TestTake_RivalWritesFirstAndWins(t *testing.T) {
	for _, err := range []error{nil, ErrConflict} {
		withStorage(t, Config{}, func(_ *testing.T, s *storage) {
			s.set(Record{})
			s.failNext(func(c Change) (Receipt, error) { s.hold("rival", 0); return s.apply(c), err })
			s.ask(claim("slow", 0), driver.Take, driver.Held)
			s.wantEntries("rival", "")
		})
	}
}

func TestTake_WithoutAConfirmedWriteIsNotGranted(t *testing.T) {
	for name, c := range map[string]struct {
		receipt Receipt
		err     error
		want    driver.State
		wantErr error
	}{
		"no answer":           {Receipt{}, driver.ErrUnavailable, driver.Unknown, driver.ErrUnavailable},
		"confirmed too late":  {Receipt{Version: "2"}, nil, driver.Unknown, driver.ErrUnavailable},
		"conflict":            {Receipt{}, ErrConflict, driver.Gone, driver.ErrUnavailable},
		"refused":             {Receipt{}, lock.ErrRefused, driver.Gone, lock.ErrRefused},
		"change refused":      {Receipt{Err: lock.ErrRefused}, nil, driver.Gone, lock.ErrRefused},
		"second copy refused": {Receipt{Err: lock.ErrRefused, InDoubt: true}, nil, driver.Unknown, lock.ErrRefused},
	} {
		runCase(t, name, Config{}, func(t *testing.T, s *storage) {
			s.set(Record{})
			s.failNext(func(Change) (Receipt, error) {
				if c.receipt.Err == nil {
					time.Sleep(time.Hour) // past the call's deadline
				}
				return c.receipt, c.err
			})
			wantError(t, s.ask(claim("a", 0), driver.Take, c.want).Err, c.wantErr)
		})
	}
}

func TestTake_LateCreateTakesNoLock(t *testing.T) {
	inBothModes(t, func(_ *testing.T, s *storage) {
		s.failNext(loseRequest)
		s.ask(claim("late", 0), driver.Take, driver.Gone)
		s.apply(s.lastSent())
		s.wantEntries("", "")
	})
}

func TestTake_UnansweredWriteIsVoidBeforeTheClaimEnds(t *testing.T) {
	for name, c := range map[string]struct {
		others int
		op     driver.Op
		want   driver.State
	}{
		"grant, then Free":  {1, driver.Free, driver.Gone},
		"place, then Free":  {0, driver.Free, driver.Gone},
		"place, then a try": {0, driver.Take, driver.Held},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(_ *testing.T, s *storage) {
				s.hold("holder", c.others)
				s.failNext(loseRequest)
				late := s.ask(waiter("late", c.others), driver.Take, driver.Unknown)
				write := s.lastSent()
				late.Queue = false
				s.ask(late, c.op, c.want)
				s.apply(write)
				s.wantEntries("holder", "")
			})
		})
	}
}

// A backend may repeat a renewal without saying so, which is unsafe for other writes.
func TestWrite_OnlyARenewalIsMarkedAsOne(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		s.set(Record{})
		c := s.hold("holder", 0)
		time.Sleep(time.Second)
		s.ask(c, driver.Renew, driver.Granted)
		must(t, s.revoke(c.ID))
		s.ask(c, driver.Free, driver.Gone)
		for i, change := range s.sent {
			if change.Renewal != (i == 1) {
				t.Errorf("write %d has Renewal %v", i+1, change.Renewal)
			}
		}
	})
}

// A storage may keep the version if the data is the same, and a late write would still apply.
func TestWrite_DataNeverRecurs(t *testing.T) {
	for _, deletes := range []bool{false, true} {
		withStorage(t, Config{VersionsRecur: deletes}, func(t *testing.T, s *storage) {
			for range 2 {
				must(t, s.store().RaiseRecord(bounded(t), lockName, 1))
				if must(t, s.store().RemoveRecord(bounded(t), lockName)); deletes {
					clear(s.records)
				}
			}
			seen := map[string]bool{}
			for _, c := range s.sent {
				if seen[c.Data] {
					t.Errorf("%s was written twice", c.Data)
				}
				seen[c.Data] = true
			}
		})
	}
}

func TestDo_BatchAnswersEachClaimFromItsOwnRecord(t *testing.T) {
	withStorage(t, Config{Batch: 8}, func(t *testing.T, s *storage) {
		s.set(Record{})
		s.put(Key("", "free"), "")
		claims := []*driver.Claim{claim("a", 0), claim("b", 0), claim("c", 0)}
		claims[0].Name, claims[1].Name = "free", "free"
		s.failNext(func(c Change) (Receipt, error) { s.hold("rival", 0); return s.apply(c), nil })
		s.store().Do(bounded(t), claims)
		for i, want := range []driver.State{driver.Granted, driver.Held, driver.Held} {
			if claims[i].State != want {
				t.Errorf("%s: %+v, want state %d", claims[i].ID, claims[i].Answer, want)
			}
		}
	})
}
