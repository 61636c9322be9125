package lease

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/interlock-go/lock/driver"
)

func TestGroup_BehindAHangingCommitAnswersEveryClaim(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		s.set(Record{})
		store := s.store()
		store.enter(t.Context(), &update{key: lockKey}) // and it never leaves
		var wg sync.WaitGroup
		take := func(id string) {
			wg.Go(func() {
				c := claim(id, driver.Any)
				if store.Do(bounded(t), []*driver.Claim{c}); c.State != driver.Granted {
					t.Errorf("%s: %+v", id, c.Answer)
				}
			})
			synctest.Wait()
		}
		s.failNext(func(c Change) (Receipt, error) { take("during"); return s.apply(c), nil })
		take("a")
		take("b")
		if wg.Wait(); len(s.sent) != 2 {
			t.Errorf("%d writes, want 2", len(s.sent))
		}
		s.wantEntries("a b during", "")
	})
}
