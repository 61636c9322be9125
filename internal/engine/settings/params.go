package settings

import (
	"math"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
)

// Params lists the URL parameters that configure the Locker, on every store. Open, the move, the
// config file and the command all read this table.
var Params = []Param{
	{Name: "ttl", read: readDuration(TTL), Value: func(s *Lock) any { return s.TTL }},
	{Name: "grace", read: readDuration(Grace), Value: func(s *Lock) any { return s.Grace }, ChangesHold: true},
	{Name: "max_hold", read: readDuration(MaxHold), Value: func(s *Lock) any { return s.MaxHold }, ChangesHold: true},
	{Name: "min_hold", read: readDuration(MinHold), Value: func(s *Lock) any { return s.MinHold }, ChangesHold: true},
	{Name: "max_wait", read: readDuration(MaxWait), Value: func(s *Lock) any { return s.MaxWait }, ChangesHold: true},
	{Name: "owner", read: readOwner, Value: func(s *Lock) any { return s.Owner }},
	{Name: "token_base", read: readTokenBase, PerStore: true},
	{Name: "renew", read: readRenew, Value: func(s *Lock) any { return s.NoRenew }, ChangesHold: true},
}

// Param is a URL parameter of the Locker.
type Param struct {
	Name string
	read paramReader

	// PerStore is set if each store of a move has its own value. Any other parameter applies to
	// both stores, and Value returns the setting on which the two URLs must agree.
	PerStore bool
	Value    func(*Lock) any

	// ChangesHold is set if the parameter changes how long a lock lasts at a given TTL, or the wait for it. The
	// subcommands bench and torture ignore such a parameter.
	ChangesHold bool
}

// paramReader returns the option for a parameter's value, or nil if the value needs no option.
type paramReader func(u *driver.URL, name string) SetupOption

// ParamNames returns the names in Params.
func ParamNames() []string {
	names := make([]string, len(Params))
	for i, p := range Params {
		names[i] = p.Name
	}
	return names
}

// ReadParams marks the Locker's parameters in u as read, and returns an option that applies them.
func ReadParams(u *driver.URL) (SetupFunc, error) {
	var opts []SetupOption
	for _, p := range Params {
		option := p.read(u, p.Name) // also if it is absent, so that u can suggest its name for a typo
		if option == nil || !u.Has(p.Name) {
			continue
		}
		if err := Setup(new(Locker), option); err != nil {
			u.Mistake("parameter %q: %s", p.Name, detail.Of(err))
		}
		opts = append(opts, option)
	}
	return func(s *Locker) error { return Setup(s, opts...) }, u.Mistaken()
}

func readDuration(option func(time.Duration) Option) paramReader {
	return func(u *driver.URL, name string) SetupOption { return option(u.Duration(name, 0)) }
}

func readOwner(u *driver.URL, name string) SetupOption { return Owner(u.Str(name, "")) }

func readTokenBase(u *driver.URL, name string) SetupOption {
	return TokenBase(u.Int64(name, 0, 0, math.MaxInt64))
}

func readRenew(u *driver.URL, name string) SetupOption {
	if u.Bool(name, true) {
		return nil
	}
	return NoRenew()
}

// TTL implements lock.TTL.
func TTL(d time.Duration) Option {
	return durationOption("TTL", d, func(s *Lock) { s.TTL = d })
}

// Grace implements lock.Grace.
func Grace(d time.Duration) Option {
	return Func(func(s *Lock) error {
		if d < 0 {
			return detail.Errorf(driver.ErrInvalid, "Grace %v is negative", d)
		}
		s.Grace = d
		s.GraceIfExpiring = 0
		return nil
	})
}

// MaxHold implements lock.MaxHold.
func MaxHold(d time.Duration) Option {
	return durationOption("MaxHold", d, func(s *Lock) { s.MaxHold = d })
}

// MinHold implements lock.MinHold.
func MinHold(d time.Duration) Option {
	return durationOption("MinHold", d, func(s *Lock) { s.MinHold = d })
}

// MaxWait implements lock.MaxWait.
func MaxWait(d time.Duration) Option {
	return Func(func(s *Lock) error {
		if d <= 0 {
			return detail.Errorf(driver.ErrInvalid, "MaxWait %v is not positive (TryAcquire and TryDo do not wait)", d)
		}
		s.MaxWait = d
		return nil
	})
}

// Owner implements lock.Owner.
func Owner(label string) Option {
	return Func(func(s *Lock) error {
		if len(label) > MaxOwnerLen {
			return detail.Errorf(driver.ErrInvalid, "owner label of %d bytes is above the maximum of %d", len(label), MaxOwnerLen)
		}
		s.Owner = label
		return nil
	})
}

// TokenBase implements lock.TokenBase.
func TokenBase(n int64) SetupOption {
	return SetupFunc(func(s *Locker) error {
		if n < 0 {
			return detail.Errorf(driver.ErrInvalid, "TokenBase %d is negative", n)
		}
		s.TokenBase = n
		return nil
	})
}

// NoRenew implements lock.NoRenew.
func NoRenew() Option {
	return Func(func(s *Lock) error { s.NoRenew = true; return nil })
}

// durationOption returns an option that refuses a time below a millisecond, such as TTL(30), which
// would be 30 ns.
func durationOption(name string, d time.Duration, set func(*Lock)) Option {
	return Func(func(s *Lock) error {
		if d <= 0 { // such as the time until a deadline that has passed
			return detail.Errorf(driver.ErrInvalid, "%s %v is below the minimum of 1ms: use a positive duration, or leave it out", name, d)
		}
		if d < time.Millisecond {
			return detail.Errorf(driver.ErrInvalid, "%s %v is below the minimum of 1ms: add a unit, as in 30*time.Second", name, d)
		}
		set(s)
		return nil
	})
}
