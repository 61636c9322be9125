package settings

import (
	"fmt"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A TTL is never rounded: a caller would trust a lock for longer than it lasts. It is refused, with
// a remedy. Every TTL that a remedy names meets all limits of the store, with the lock's Grace.

// checkTTL refuses a TTL and Grace that the store cannot keep exactly.
func (s *Lock) checkTTL(t *Traits) error {
	if reason, remedy := s.ttlFault(t); reason != "" {
		return fmt.Errorf("%w: %s: %s", driver.ErrInvalid, reason, remedy)
	}
	return nil
}

// CheckExtend refuses a ttl that is out of the store's bounds, for a held lock with the settings s.
func (s *Lock) CheckExtend(t *Traits, ttl time.Duration) error {
	extended := Lock{TTL: ttl, Grace: s.Grace, GraceIfExpiring: s.GraceIfExpiring, NoRenew: s.NoRenew} // no copy: a pair may be setting MinHold
	if t.Extend {
		return extended.checkTTL(t)
	}
	if reason, _ := extended.ttlFault(t); reason != "" { // a TTL within the bounds would be refused too
		return fmt.Errorf("%w: %s, and %s", driver.ErrInvalid, reason, s.FixedTTL(t))
	}
	return nil
}

// FixedTTL says that the store cannot change the TTL of the held lock s, and what to do instead.
func (s *Lock) FixedTTL(t *Traits) string {
	remedy := "leave out Extend, since the lock is renewed automatically"
	if s.NoRenew {
		remedy = "renew it with Confirm, or leave out NoRenew"
	}
	return fmt.Sprintf("%s cannot change the TTL of a held lock (it is %v): %s", t.Backend, s.TTL, remedy)
}

// ttlFault returns an empty reason if the store accepts the TTL and Grace.
func (s *Lock) ttlFault(t *Traits) (reason, remedy string) {
	switch {
	case s.Grace%time.Millisecond != 0:
		return fmt.Sprintf("%s %v is not a whole number of milliseconds", s.graceName(), s.Grace),
			fmt.Sprintf("round it to a multiple of %v", t.step())
	case s.TTL%time.Millisecond != 0:
		return fmt.Sprintf("TTL %v is not a whole number of milliseconds", s.TTL),
			s.useNearest(t) + s.forDeadline()
	case s.TTL < t.MinTTL:
		return fmt.Sprintf("TTL %v is below the %s store's minimum of %v", s.TTL, t.Backend, t.MinTTL),
			s.useNearest(t) + t.orLowerMinimum(s.TTL)
	case s.TTL > t.MaxTTL:
		return fmt.Sprintf("TTL %v is above the %s store's maximum of %v", s.TTL, t.Backend, t.MaxTTL),
			s.useNearest(t) + s.forLongWork() + t.orRaiseMaximum(s.TTL+s.Grace)
	case s.Grace > t.MaxTTL-s.TTL:
		return fmt.Sprintf("%s is above the %s store's maximum of %v", s.ttlWithGrace(), t.Backend, t.MaxTTL),
			s.useNearest(t) + t.orRaiseMaximum(s.TTL+s.Grace)
	case (s.TTL+s.Grace)%t.step() != 0:
		return fmt.Sprintf("%s is not a multiple of %v, which %s requires", s.ttlWithGrace(), t.TTLStep, t.Backend),
			s.useNearest(t)
	}
	return "", ""
}

func (t *Traits) step() time.Duration { return max(t.TTLStep, time.Millisecond) }

func (s *Lock) isLeader() bool { return s.GraceIfExpiring > 0 }

func (s *Lock) graceName() string {
	if s.isLeader() {
		return "leader.StopWithin"
	}
	return "Grace"
}

func (s *Lock) ttlWithGrace() string {
	if s.Grace == 0 {
		return "TTL " + s.TTL.String()
	}
	return fmt.Sprintf("TTL %v plus %s %v", s.TTL, s.graceName(), s.Grace)
}

// useNearest names the accepted TTLs that are nearest to that of s.
func (s *Lock) useNearest(t *Traits) string {
	step := t.step()
	least := max(t.MinTTL, time.Millisecond)
	longest := t.MaxTTL.Truncate(step) - s.Grace
	if longest < least {
		return fmt.Sprintf("use a TTL of %v with a %s of at most %v", least, s.graceName(), t.MaxTTL.Truncate(step)-least)
	}
	shortest := longest - (longest - least).Truncate(step)
	use := "use"
	if s.Grace > 0 {
		use = "use a TTL of"
	}
	switch {
	case s.TTL < shortest:
		return fmt.Sprintf("%s %v or more", use, shortest)
	case s.TTL > longest:
		return fmt.Sprintf("%s %v or less", use, longest)
	}
	below := shortest + (s.TTL - shortest).Truncate(step)
	return fmt.Sprintf("%s %v or %v", use, below, below+step)
}

// forDeadline is for TTL(time.Until(deadline)). If its caller only rounded that, each lock would
// have another TTL, and some stores allow only a few.
func (s *Lock) forDeadline() string {
	if s.Detachable {
		return ""
	}
	return "; to stop at a deadline, keep the TTL fixed and use MaxHold"
}

// forLongWork is for a TTL that was meant to cover the whole work.
func (s *Lock) forLongWork() string {
	switch {
	case s.Detachable || s.isLeader(): // nobody renews a detached lock, and a leader's work has no end
		return ""
	case s.NoRenew:
		return " with renewal on, and limit the work with MaxHold (max_hold)"
	}
	return ", since the lock is renewed, and limit the work with MaxHold (max_hold)"
}

// stores returns the Guarantees of each store that holds the locks.
func (t *Traits) stores() []driver.Guarantees {
	if t.HasTwoStores() {
		return t.OfSides
	}
	return []driver.Guarantees{t.Guarantees}
}

// maxRaisedTTL is the most that the stores with a setting for their longest TTL can be given.
const maxRaisedTTL = 24 * time.Hour

// orRaiseMaximum names the settings with which all stores accept total, if there are any.
func (t *Traits) orRaiseMaximum(total time.Duration) string {
	if total < 0 || total > maxRaisedTTL { // the sum with Grace may have overflowed
		return ""
	}
	var raise []string
	for _, g := range t.stores() {
		switch {
		case total <= g.MaxTTL:
		case g.Backend == "redlock":
			raise = append(raise, fmt.Sprintf("max_ttl to %v in the URL of every Redlock client (each quarantine then lasts that long)", total))
		case g.Backend == "zookeeper":
			raise = append(raise, fmt.Sprintf("maxSessionTimeout to %d on every ZooKeeper server", total.Milliseconds()))
		default:
			return ""
		}
	}
	return "; or raise " + strings.Join(raise, ", and ")
}

// orLowerMinimum is for ZooKeeper, the only store whose shortest TTL is many seconds.
func (t *Traits) orLowerMinimum(ttl time.Duration) string {
	for _, g := range t.stores() {
		if ttl < g.MinTTL && (g.Backend != "zookeeper" || ttl < time.Second) {
			return ""
		}
	}
	return "; or lower tickTime (to a sixth of the TTL) and any minSessionTimeout on every ZooKeeper server, and then tick in the URL"
}
