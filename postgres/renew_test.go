package postgres

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestRenew_SuccessorOnTheSameSession_IsRefused(t *testing.T) {
	t.Parallel()
	st := storeOn(t, databaseFor(t).URL(), Options{})
	first := expect.Take(t, st, "n")
	expect.Free(t, first)
	expect.Take(t, st, "n")
	if err := first.Renew(expect.Context(t)); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("got %v, want ErrTaken", err)
	}
}

func TestConfirm_PingIsRefused_ReturnsTheCause(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, "CREATE ROLE app LOGIN")
	h, err := lockerOn(t, "postgres://app@"+s.Addr()+"/postgres", Options{}).Acquire(expect.Context(t), "n", lock.TTL(4*time.Second))
	must(t, err)
	execAll(t, admin, "REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC")
	const cause = "permission denied for function set_config"
	if err := h.Confirm(expect.Context(t)); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), cause) {
		t.Errorf("Confirm: got %v, want ErrRefused", err)
	}
	expect.Within(t, time.Minute, "the lock expires", func() bool { return h.Err() != nil })
	if err := h.Err(); !strings.Contains(err.Error(), cause) {
		t.Errorf("got %v, want the ping's error", err)
	}
}
