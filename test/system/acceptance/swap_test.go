//go:build unix

package acceptance

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// TestSameSettingsOnEveryStore changes only the part of the URL before the parameters.
func TestSameSettingsOnEveryStore(t *testing.T) {
	t.Parallel()
	for store := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, stores[store], catalog.Options{Prefix: "shop"})
			base := catalog.WithQuery(d.URL, "")
			if d.Name == "redlock" {
				base += "quarantine=off&"
			}
			bursts.do(func() {
				checkPrefixSeparates(t, base)
				checkFractionalTTL(t, base)
			})
		})
	}
}

func checkPrefixSeparates(t *testing.T, base string) {
	var held []*lock.Handle
	for _, prefix := range []string{"shop", "shop/eu"} { // the user's rights cover both
		url := base + "ttl=15s&prefix=" + prefix
		h, err := open(t, url).Acquire(bounded(t), "stock")
		must(t, err)
		held = append(held, h)
		if h.TTL() != 15*time.Second {
			t.Errorf("ttl=15s gives a TTL of %v", h.TTL())
		}
		newWorkspace(t, url).run("rival", shortJob, "stock").exits(exitHeld)
	}
	for _, h := range held {
		must(t, h.Release(bounded(t)))
	}
}

// checkFractionalTTL requires that a TTL either works or is refused by Open.
func checkFractionalTTL(t *testing.T, base string) {
	l, err := lock.Open(bounded(t), base+"ttl=15500ms&prefix=shop")
	if errors.Is(err, lock.ErrInvalid) && strings.Contains(err.Error(), "15.5s") {
		return
	}
	must(t, err)
	defer l.Close()
	h, err := l.Acquire(bounded(t), "report")
	must(t, err)
	if h.TTL() != 15500*time.Millisecond {
		t.Errorf("ttl=15500ms gives a TTL of %v", h.TTL())
	}
	must(t, h.Release(bounded(t)))
}
