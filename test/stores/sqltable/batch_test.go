package sqltest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
)

func openStore(t *testing.T, url string) driver.Store {
	t.Helper()
	s, err := lock.OpenBackend(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

// newClaims returns a claim of the owner for each of n names.
func newClaims(owner string, n int) []*driver.Claim {
	claims := make([]*driver.Claim, n)
	for i := range claims {
		claims[i] = &driver.Claim{Name: fmt.Sprint("name", i), ID: fmt.Sprint(owner, i), Owner: `a "{b},\`, TTL: time.Hour}
	}
	return claims
}

func call(t *testing.T, s driver.Store, op driver.Op, claims []*driver.Claim) {
	for _, c := range claims {
		c.Op, c.Sent, c.Answer = op, driver.Now(), driver.Answer{}
	}
	s.Do(bounded(t), claims)
}

func wantState(t *testing.T, claims []*driver.Claim, want driver.State) {
	t.Helper()
	for _, c := range claims {
		if c.State != want || c.Err != nil {
			t.Fatalf("%s: got %+v, want state %v", c.Name, c.Answer, want)
		}
	}
}

// wantOneCommit relies on each statement writing one version.
func (d *database) wantOneCommit(t *testing.T, where string) {
	t.Helper()
	if n := d.count(t, "SELECT count(DISTINCT version) FROM interlock_lease WHERE "+where); n != 1 {
		t.Errorf("the batch took %d commits", n)
	}
}

// batchOfReleases has a row that was deleted, one that another Locker has now, and one with a waiter.
func (d *database) batchOfReleases(t *testing.T) {
	s, claims := openStore(t, d.url), newClaims("first", 64)
	call(t, s, driver.Take, claims)
	wantState(t, claims, driver.Granted)
	d.wantOneCommit(t, "1 = 1")

	d.exec(t, "DELETE"+rowOf("name0"), "DELETE"+rowOf("name1"))
	others := newClaims("second", 64)
	others[2].Queue = true
	call(t, s, driver.Take, others[1:3])
	call(t, s, driver.Free, claims)
	for _, c := range claims[:2] {
		if c.State != driver.Gone || !errors.Is(c.Err, driver.ErrTaken) {
			t.Errorf("%s was deleted, and its release says %+v", c.Name, c.Answer)
		}
	}
	wantState(t, claims[2:], driver.Gone)
	d.wantOneCommit(t, fmt.Sprintf("name NOT IN ('%s', '%s', '%s')", lease.Key("", "name0"), lease.Key("", "name1"), lease.Key("", "name2")))
	call(t, s, driver.Take, others)
	wantState(t, others, driver.Granted)
}

// overlappingBatches has stores take and release the same names, each in another order.
func (d *database) overlappingBatches(t *testing.T) {
	var holders [16]atomic.Int32
	var wg sync.WaitGroup
	for i := range 3 {
		s := openStore(t, d.url)
		wg.Go(func() {
			for round := range 5 {
				claims := newClaims(fmt.Sprint(i, "/", round, "/"), len(holders))
				order := rand.Perm(len(claims))[:12]
				var batch, held []*driver.Claim
				for _, n := range order {
					batch = append(batch, claims[n])
				}
				call(t, s, driver.Take, batch)
				for _, n := range order {
					if c := claims[n]; c.State == driver.Granted {
						if held = append(held, c); holders[n].Add(1) > 1 {
							t.Errorf("%s has two holders", c.Name)
						}
					} else if c.State != driver.Held && !isRowLock(c.Err) {
						t.Errorf("taking %s: %+v", c.Name, c.Answer)
					}
				}
				call(t, s, driver.Renew, held) // the others run meanwhile
				for _, n := range order {
					if c := claims[n]; slices.Contains(held, c) {
						holders[n].Add(-1)
					}
				}
				call(t, s, driver.Free, held)
				for _, c := range held {
					if c.Err != nil && !isRowLock(c.Err) {
						t.Errorf("releasing %s: %+v", c.Name, c.Answer)
					}
				}
			}
		})
	}
	wg.Wait()
}

// isRowLock reports the error for a row that stays locked, as in a commit on a very slow disk.
func isRowLock(err error) bool {
	return errors.Is(err, lock.ErrUnavailable) && strings.Contains(err.Error(), "another transaction")
}

// The transaction locks one row, and the gap where one new name belongs.
func TestDo_BatchBesideOpenTransaction(t *testing.T) {
	t.Parallel()
	d := startMySQL(t, testserver.MariaDBOptions{})
	s, claims := openStore(t, d.url), newClaims("id", 10)
	call(t, s, driver.Take, claims[:7])
	wantState(t, claims[:7], driver.Granted)
	claims[7].Name = "name0+"
	tx, err := d.admin.BeginTx(t.Context(), nil)
	must(t, err)
	for _, c := range []*driver.Claim{claims[3], claims[7]} {
		_, err = tx.ExecContext(bounded(t), "DELETE"+rowOf(c.Name))
		must(t, err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { call(t, s, driver.Free, claims[:7]) })
	call(t, s, driver.Take, claims[7:])
	wg.Wait()
	must(t, tx.Rollback())
	wantError(t, claims[3].Err, lock.ErrUnavailable, "another transaction")
	wantError(t, claims[7].Err, lock.ErrUnavailable, "another transaction")
	wantState(t, slices.Concat(claims[:3], claims[4:7]), driver.Gone)
	wantState(t, claims[8:], driver.Granted)
}
