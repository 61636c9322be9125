package roundtrips

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestList_SeveralPagesWhileOtherLocksChange(t *testing.T) {
	expect.Slow(t)
	const names = 600 // with 1,200 holders, more than a page on every store
	for _, setup := range setups {
		if setup == "postgres" { // it has neither pages nor names
			continue
		}
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			s := deploy(t, setup, nil)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			want := make(map[string]int)
			var holders []string
			for i := range names {
				name := fmt.Sprint(i, "/held")
				want[name] = 1 + i%3
				holders = append(holders, slices.Repeat([]string{name}, want[name])...)
			}
			expect.OK(t, load{option: lock.Shared()}.takeAll(ctx, s.locker, holders))

			listed := make(chan struct{})
			var changes sync.WaitGroup
			defer changes.Wait()
			defer close(listed)
			for w := range 8 {
				changes.Go(func() { takeAndRelease(ctx, t, s.locker, fmt.Sprint(w, "/changing"), listed) })
			}
			for range 3 {
				got := make(map[string]int)
				for e, err := range lock.List(ctx, s.locker, "") {
					expect.OK(t, err)
					if e.Owner != e.Name {
						t.Fatalf("the entry has the owner of another lock: %+v", e)
					}
					if strings.HasSuffix(e.Name, "/held") {
						got[e.Name]++
					}
				}
				if !maps.Equal(got, want) {
					t.Fatalf("the holders of each name are %v, want %v", got, want)
				}
			}
		})
	}
}

// takeAndRelease does that with a read lock until done is closed.
func takeAndRelease(ctx context.Context, t *testing.T, l lock.Locker, name string, done <-chan struct{}) {
	for {
		if err := lock.Do(ctx, l, name, func(context.Context, *lock.Handle) error { return nil }, lock.Shared(), lock.Owner(name)); err != nil {
			t.Error(err)
			return
		}
		select {
		case <-done:
			return
		default:
		}
	}
}
