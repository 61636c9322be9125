package redlock

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestAdvice_QuarantineAndRestarts(t *testing.T) {
	t.Parallel()
	url := defaultURL(start(t, 3, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "everysec"}}).addrs())
	wantFindings := func(want, unwanted string) {
		t.Helper()
		s, err := expect.Open(contract.WithReadOnly(t.Context()), url)
		must(t, err)
		found, err := s.(checkup.Patient).Checkup(t.Context())
		must(t, errors.Join(err, s.Close()))
		if text := fmt.Sprint(found); !strings.Contains(text, want) || strings.Contains(text, unwanted) {
			t.Errorf("got %s, want %q without %q", text, want, unwanted)
		}
	}
	wantFindings("locks survive if servers restart one at a time", "can lose")
	wantFindings("begins only when a Locker connects", "for another")
	_, err := open1(t, url).TryAcquire(t.Context(), "n")
	if !regexp.MustCompile(`for 1m0s \(max_ttl\): wait until \d\d:\d\d:\d\d`).MatchString(fmt.Sprint(err)) {
		t.Errorf("got %v, want a text that stays true", err)
	}
	wantFindings("no vote for another", "warm-up")
}
