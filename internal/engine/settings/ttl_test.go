package settings

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

const second = time.Second

var (
	redlock   = driver.Guarantees{Backend: "redlock", MinTTL: second / 10, MaxTTL: time.Minute, Extend: true}
	zooKeeper = driver.Guarantees{Backend: "zookeeper", MinTTL: 12 * second, MaxTTL: 40 * second}
	other     = driver.Guarantees{Backend: "other", MinTTL: 2 * second, MaxTTL: time.Hour}
)

func pairOf(a, b driver.Guarantees) *Traits {
	t := traits(driver.Guarantees{MinTTL: max(a.MinTTL, b.MinTTL), MaxTTL: min(a.MaxTTL, b.MaxTTL)})
	t.OfSides = []driver.Guarantees{a, b}
	return t
}

func TestCheck_RefusedTTL_EndsWithItsRemedy(t *testing.T) {
	inSeconds := traits(other)
	inSeconds.TTLStep = second
	for _, c := range []struct {
		store *Traits
		lock  Lock
		want  string
	}{
		{inSeconds, Lock{TTL: second}, ": use 2s or more"},
		{inSeconds, Lock{TTL: second, Grace: second / 4}, ": use a TTL of 2.75s or more"},
		{inSeconds, Lock{TTL: 30 * second, Grace: second / 2}, ": use a TTL of 29.5s or 30.5s"},
		{inSeconds, Lock{TTL: 5*second - 1}, ": use 4s or 5s; to stop at a deadline, keep the TTL fixed and use MaxHold"},
		{inSeconds, Lock{TTL: 5 * second, Grace: second + 1}, ": round it to a multiple of 1s"},
		{inSeconds, Lock{TTL: 2 * time.Hour, NoRenew: true}, " with renewal on, and limit the work with MaxHold (max_hold)"},
		{inSeconds, Lock{TTL: 2 * time.Hour, Detachable: true}, ": use 1h0m0s or less"},
		{inSeconds, Lock{TTL: 5 * second, Grace: time.Hour, GraceIfExpiring: time.Hour}, ": use a TTL of 2s with a leader.StopWithin of at most 59m58s"},
		{traits(redlock), Lock{TTL: time.Minute, Grace: second}, ": use a TTL of 59s or less; or raise max_ttl to 1m1s in the URL of every Redlock client (each quarantine then lasts that long)"},
		{traits(redlock), Lock{TTL: 25 * time.Hour}, "(max_hold)"},
		{traits(redlock), Lock{TTL: second, Grace: time.Duration(1<<63 - 1).Truncate(second)}, "of at most 59.9s"},
		{traits(zooKeeper), Lock{TTL: 8 * second}, "tick in the URL"},
		{pairOf(other, zooKeeper), Lock{TTL: second}, ": use 12s or more"},
		{pairOf(other, zooKeeper), Lock{TTL: 2 * time.Hour}, "(max_hold)"},
		{pairOf(redlock, zooKeeper), Lock{TTL: time.Minute}, "; or raise maxSessionTimeout to 60000 on every ZooKeeper server"},
		{pairOf(redlock, zooKeeper), Lock{TTL: 2 * time.Minute}, "Redlock client (each quarantine then lasts that long), and maxSessionTimeout to 120000 on every ZooKeeper server"},
	} {
		if err := c.lock.Check(c.store); !errors.Is(err, driver.ErrInvalid) || !strings.HasSuffix(err.Error(), c.want) {
			t.Errorf("got %v, want ErrInvalid that ends in %q", err, c.want)
		}
	}
}

func TestCheckExtend_StoreWithFixedTTL_SuggestsNoOtherTTL(t *testing.T) {
	for held, want := range map[Lock]string{{TTL: DefaultTTL}: "leave out Extend", {TTL: DefaultTTL, NoRenew: true}: "Confirm"} {
		err := held.CheckExtend(traits(zooKeeper), time.Hour)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "or less") {
			t.Errorf("got %v, want ErrInvalid with only %q", err, want)
		}
	}
}
