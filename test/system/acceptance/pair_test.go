//go:build unix

package acceptance

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/feature/pair"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// TestSecondURL_OnEveryStore moves between two prefixes, and between the store and memory.
func TestSecondURL_OnEveryStore(t *testing.T) {
	t.Parallel()
	for store := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, stores[store], catalog.Options{Prefix: "shop"})
			base := catalog.WithQuery(cmp.Or(d.FencedURL, d.URL), "ttl=15s&")
			if d.Name == "redlock" {
				base += "quarantine=off&"
			}
			url, other := base+"prefix=shop", base+"prefix=shop/eu"
			bursts.do(func() {
				_, err := openPair(t, url, base+"prefix=%73hop").Acquire(bounded(t), "same")
				if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "same store") {
					t.Errorf("one store in two spellings: %v", err)
				}
				checkPairCopies(t, url, other)
				checkPairTokens(t, url, other+"&token_base=200000000000000")
			})
			checkPairMinHold(t, url, other)
			checkPairLeads(t, url, "memory://"+d.Name)
		})
	}
}

func openPair(t *testing.T, url, second string, opts ...lock.SetupOption) lock.Locker {
	l, err := pair.Dial(bounded(t), url, second, opts...)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func checkPairCopies(t *testing.T, url, second string) {
	old, period := open(t, url), time.Now().Truncate(time.Hour)
	if !old.Guarantees().Records {
		return
	}
	h, err := open(t, url).Acquire(bounded(t), "job", lock.Owner("interlock:copy-record"))
	must(t, err)
	time.AfterFunc(time.Second, func() { _ = h.Release(t.Context()) })
	must(t, once.TryDo(bounded(t), old, "job", period, func(context.Context, once.Run) error { return nil }))
	_, _, err = pair.CopyRecord(bounded(t), openPair(t, url, second), "job")
	must(t, err)
	if last, err := once.Last(bounded(t), open(t, second), "job"); !last.Equal(period) {
		t.Errorf("the copied record is %v, %v", last, err)
	}
}

// checkPairTokens rolls each step back once, with a new Locker for each turn.
func checkPairTokens(t *testing.T, old, next string) {
	if g := open(t, old).Guarantees(); !g.Records || g.Fencing == lock.FencingNone {
		return
	}
	var last lock.Token
	for i, urls := range []storeURLs{{old, next}, {first: old}, {next, old}, {old, next}, {first: next}, {next, old}} {
		var l lock.Locker
		if urls.second == "" {
			l = open(t, urls.first)
		} else {
			l = openPair(t, urls.first, urls.second)
		}
		h, err := l.Acquire(bounded(t), "fenced", lock.WithToken())
		must(t, err)
		token, _ := h.Token()
		if token <= last {
			t.Errorf("turn %d has the token %d after %d", i, token, last)
		}
		last = token
		must(t, l.Close())
	}
}

func checkPairMinHold(t *testing.T, url, second string) {
	l, began := openPair(t, url, second+"&min_hold=3s"), time.Now()
	must(t, lock.Do(bounded(t), l, "short", func(context.Context, *lock.Handle) error { return nil }))
	must(t, l.Close())
	_, err := open(t, url).Acquire(bounded(t), "short")
	must(t, err)
	if took := time.Since(began); took < 3*time.Second {
		t.Errorf("min_hold=3s ended after %v", took)
	}
}

// checkPairLeads lets a candidate wait for a holder on one store, and then lead for longer than its TTL.
func checkPairLeads(t *testing.T, url, second string) {
	old, l := open(t, url), openPair(t, url, second, lock.Owner("pair"))
	h, err := old.Acquire(bounded(t), "leader")
	must(t, err)
	time.AfterFunc(9*time.Second, func() { _ = h.Release(t.Context()) })
	done, terms := errors.New("done"), 0
	err = leader.Run(bounded(t), l, "leader", func(ctx context.Context, _ leader.Term) error {
		terms++
		if h.Err() == nil {
			return errors.New("two holders")
		}
		time.Sleep(22 * time.Second)
		if _, err := old.TryAcquire(ctx, "leader"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("a try beside the leader: %v", err)
		}
		if e, err := leader.Of(ctx, l, "leader"); e == nil || e.Owner != "pair" {
			t.Errorf("the leader is %+v, %v", e, err)
		}
		return done
	})
	if !errors.Is(err, done) || terms != 1 {
		t.Errorf("after %d terms: %v", terms, err)
	}
}
