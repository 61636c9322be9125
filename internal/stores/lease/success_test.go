package lease

import (
	"context"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

func TestRaiseRecord_NeedsAWriteAndNeverLowers(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		store, ctx := s.store(), bounded(t)
		must(t, store.RaiseRecord(ctx, lockName, 1))
		s.failNext(s.loseReply, loseRequest)
		for range 2 {
			wantError(t, store.RaiseRecord(ctx, lockName, 3), driver.ErrUnavailable)
		}
		must(t, store.RaiseRecord(ctx, lockName, 2))
		if got, err := store.ReadRecord(ctx, lockName); got != 3 || err != nil {
			t.Errorf("got %d, %v; want 3", got, err)
		}
	})
}

func TestReadRecord_UnderTheLockIgnoresAStaleRead(t *testing.T) {
	config := Config{Traits: driver.Traits{Guarantees: driver.Guarantees{Backend: "lease", MinTTL: time.Second}}}
	withStorage(t, config, func(t *testing.T, s *storage) {
		store := s.store()
		l, err := lock.New(store)
		must(t, err)
		defer l.Close()
		must(t, store.RaiseRecord(bounded(t), lockName, 1))
		must(t, lock.Do(bounded(t), l, lockName, func(ctx context.Context, _ *lock.Handle) error {
			s.staleRead = new(Snapshot)
			got, err := store.ReadRecord(ctx, lockName)
			if got != 1 {
				t.Errorf("got %d, want 1", got)
			}
			return err
		}))
	})
}

func TestReadRecord_UnreadableIsNotTakenForMissing(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		for data, want := range map[string]error{`{"v":2}`: lock.ErrUnsupported, `{"v":1,`: lock.ErrRefused, `{"v":1,"success":-1}`: lock.ErrRefused} {
			s.put(SuccessKey("", lockName), data)
			_, err := s.store().ReadRecord(bounded(t), lockName)
			wantError(t, err, want)
		}
	})
}
