package lock

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// DefaultTTL is the time to live without the option TTL: a dead holder blocks others for
// that long.
const DefaultTTL = 30 * time.Second

// maxMinHold is the longest MinHold on a store whose longest TTL is shorter.
const maxMinHold = 24 * time.Hour

// MaxOwnerLen is the greatest length of an owner's label, in bytes.
const MaxOwnerLen = 256

// Option is a setting of one acquisition. Passed to [Open] or [New], it becomes the default
// for all acquisitions of that Locker. If an option is given twice, the later one counts.
// [Shared] and [Slots] replace each other in the same way.
type Option interface {
	SetupOption
	apply(*settings) error
}

// SetupOption is a setting of a Locker, for New, Open and Config.Open.
type SetupOption interface{ setup(*setup) error }

// settings are one acquisition's.
type settings struct {
	ttl, grace       time.Duration
	maxHold, minHold time.Duration
	maxWait          time.Duration
	noRenew, fenced  bool
	deferMaxHold     bool // until StartMaxHold
	publish          bool // see driver.Claim
	owner            string
	others           int // see driver.Claim

	// These apply only where the store has them: see resolve.
	tokenIfAny      bool
	graceIfExpiring time.Duration

	// See resume.go.
	detachable   bool
	ticket       string  // of a resumed lock
	resumeLockOf *Handle // of a resume lock
}

// setup is a Locker's.
type setup struct {
	settings  // the defaults of every acquisition
	log       *slog.Logger
	observe   Observer
	tokenBase Token
	address   uint32 // see addressOf
}

func (s *setup) apply(opts []SetupOption) error {
	for _, o := range opts {
		if isNil(o) {
			return fmt.Errorf("%w: nil option", ErrInvalid)
		}
		if err := o.setup(s); err != nil {
			return err
		}
	}
	return nil
}

// resolve applies the settings that depend on the store. Their callers cannot decide that, since
// they may begin to wait before the store is open.
func (s *settings) resolve(t *driver.Traits) {
	if s.tokenIfAny && t.Fencing != FencingNone {
		s.fenced = true
	}
	if s.graceIfExpiring > 0 && t.Ends == EndsClock {
		s.grace = s.graceIfExpiring
	}
}

// check refuses what the store cannot do.
func (s *settings) check(t *driver.Traits) error {
	g := t.Guarantees
	switch {
	case s.ttl%time.Millisecond != 0:
		return fmt.Errorf("%w: TTL %v is not a whole number of milliseconds", ErrInvalid, s.ttl)
	case s.ttl < g.MinTTL:
		return fmt.Errorf("%w: TTL %v is below the %s store's minimum of %v", ErrInvalid, s.ttl, g.Backend, g.MinTTL)
	case s.ttl > g.MaxTTL:
		return fmt.Errorf("%w: TTL %v is above the %s store's maximum of %v", ErrInvalid, s.ttl, g.Backend, g.MaxTTL)
	case s.grace%time.Millisecond != 0:
		return fmt.Errorf("%w: Grace %v is not a whole number of milliseconds", ErrInvalid, s.grace)
	case s.grace > g.MaxTTL-s.ttl:
		return fmt.Errorf("%w: TTL %v plus Grace %v is above the %s store's maximum of %v", ErrInvalid, s.ttl, s.grace, g.Backend, g.MaxTTL)
	case t.TTLStep > 0 && (s.ttl+s.grace)%t.TTLStep != 0:
		return s.stepError(t)
	case s.grace > 0 && g.Ends != EndsClock:
		return fmt.Errorf("%w: Grace requires locks that expire; on %s a lock ends with the %v", ErrUnsupported, g.Backend, g.Ends)
	case s.minHold > max(g.MaxTTL, maxMinHold):
		return fmt.Errorf("%w: MinHold %v is above the maximum of %v", ErrInvalid, s.minHold, max(g.MaxTTL, maxMinHold))
	case s.maxHold > 0 && s.minHold > s.maxHold:
		return fmt.Errorf("%w: MinHold %v is above MaxHold %v", ErrInvalid, s.minHold, s.maxHold)
	case s.fenced && g.Fencing == FencingNone:
		return tooWeak(g, FencingVolatile)
	}
	return s.checkKind(g)
}

// stepError names the nearest TTLs that the store can represent.
func (s *settings) stepError(t *driver.Traits) error {
	what, total := "TTL", s.ttl+s.grace
	if s.grace > 0 {
		what = "TTL plus Grace"
	}
	below := total.Truncate(t.TTLStep)
	return fmt.Errorf("%w: %s %v is not a multiple of %v, which %s requires: use %v or %v", ErrInvalid, what, total, t.TTLStep, t.Backend, below, below+t.TTLStep)
}

// checkKind refuses a kind of lock that the store does not have.
func (s *settings) checkKind(g Guarantees) error {
	switch {
	case s.detachable && !g.Detach:
		return errNoDetach(g)
	case s.others == 0:
	case s.detachable:
		return fmt.Errorf("%w: only an exclusive lock can be detached", ErrUnsupported)
	case s.others == driver.Any && !g.Shared:
		return fmt.Errorf("%w: %s does not support shared locks", ErrUnsupported, g.Backend)
	case s.others < driver.Any && !g.Slots:
		return fmt.Errorf("%w: %s does not support semaphores (Slots)", ErrUnsupported, g.Backend)
	case s.others < driver.Any && s.others >= driver.MaxNumberedSlots && g.NumberedSlots:
		return fmt.Errorf("%w: Slots %d is above the %s store's maximum of %d", ErrUnsupported, s.others+1, g.Backend, driver.MaxNumberedSlots)
	case s.fenced:
		return fmt.Errorf("%w: fencing tokens require an exclusive lock", ErrNoToken)
	}
	return nil
}

// urlOptions reads the parameters of a URL that are the Locker's, not the store's.
func urlOptions(u *driver.URL) ([]SetupOption, error) {
	var opts []SetupOption
	add := func(name string, o SetupOption) {
		if !u.Has(name) {
			return
		}
		if err := o.setup(new(setup)); err != nil {
			u.Mistake("parameter %q: %s", name, strings.TrimPrefix(err.Error(), ErrInvalid.Error()+": "))
		}
		opts = append(opts, o)
	}
	add("ttl", TTL(u.Duration("ttl", 0)))
	add("grace", Grace(u.Duration("grace", 0)))
	add("max_hold", MaxHold(u.Duration("max_hold", 0)))
	add("min_hold", MinHold(u.Duration("min_hold", 0)))
	add("owner", Owner(u.Str("owner", "")))
	add("token_base", TokenBase(Token(u.Int64("token_base", 0, 0, int64(maxToken)))))
	if !u.Bool("renew", true) {
		opts = append(opts, NoRenew())
	}
	return opts, u.Mistaken()
}

type option func(*settings) error

func (o option) apply(s *settings) error { return o(s) }
func (o option) setup(s *setup) error    { return o(&s.settings) }

// lasting returns an option that refuses a time below a millisecond, such as TTL(30), which
// would be 30 ns.
func lasting(name string, d time.Duration, set func(*settings)) Option {
	return option(func(s *settings) error {
		if d < time.Millisecond {
			return fmt.Errorf("%w: %s %v is below the minimum of 1ms: add a unit, as in 30*time.Second", ErrInvalid, name, d)
		}
		set(s)
		return nil
	})
}

type setupOption func(*setup) error

func (o setupOption) setup(s *setup) error { return o(s) }

// TTL sets the time to live: the longest that a dead or cut-off holder can block others.
// It must be whole milliseconds, within the backend's bounds. The default is 30 s.
func TTL(d time.Duration) Option {
	return lasting("TTL", d, func(s *settings) { s.ttl = d })
}

// NoRenew turns automatic renewal off: the lock ends one TTL after it was taken
// unless Extend is called.
func NoRenew() Option {
	return option(func(s *settings) error { s.noRenew = true; return nil })
}

// MaxHold limits how long the lock is held. After d, the Handle's Context ends and renewal
// stops. The lock is not freed at that moment, since the work may still be running: it
// expires within one TTL. On a store whose locks do not expire (see Guarantees.Ends), it
// stays until Release.
func MaxHold(d time.Duration) Option {
	return lasting("MaxHold", d, func(s *settings) { s.maxHold = d })
}

// MinHold keeps others out for at least d after the lock was taken, even if it is released
// sooner. Use it so that a short job does not run again on a host whose clock is behind. It
// also delays the retry of a failed job, which gets ErrHeld until d has passed.
//
// On stores that free a lock when its process ends, such as Postgres and files, Close waits
// until d has passed. If the process is killed, the lock ends as any dead holder's does,
// possibly before d.
//
// d may be up to 24 hours, or the store's longest TTL if that is more. If d exceeds that
// TTL, the Locker keeps renewing the lock, and Close waits until no more than one TTL of d
// remains.
func MinHold(d time.Duration) Option {
	return lasting("MinHold", d, func(s *settings) { s.minHold = d })
}

// MaxWait limits how long Acquire and Do wait for the lock. Unlike a deadline on Do's ctx,
// it does not limit the work. When the time is up, the error is ErrHeld, or ErrUnavailable
// if the store did not answer. TryAcquire ignores MaxWait.
func MaxWait(d time.Duration) Option {
	return option(func(s *settings) error {
		if d <= 0 {
			return fmt.Errorf("%w: MaxWait %v is not positive (TryAcquire and TryDo do not wait)", ErrInvalid, d)
		}
		s.maxWait = d
		return nil
	})
}

// WithToken asks for a fencing token: some stores give one only on request, because it
// costs them time. The acquisition fails with ErrNoToken on a backend that has none.
func WithToken() Option {
	return option(func(s *settings) error { s.fenced = true; return nil })
}

// Shared takes a lock for reading. Any number of readers may hold it together; it keeps
// out only callers without Shared, the writers. If the store serves waiters in order
// (Guarantees.FIFO), new readers wait behind a waiting writer, so they cannot keep it out
// for ever.
//
// A shared lock has no fencing token: a token tells the latest holder from those before
// it, and no reader is the latest.
//
// Acquire returns ErrUnsupported if Guarantees.Shared is false.
func Shared() Option {
	return option(func(s *settings) error { s.others = driver.Any; return nil })
}

// Slots makes the lock a semaphore: at most n callers hold it at a time. [Handle.Slot]
// returns the number of the holder's slot, so that holders can divide work or ports. The
// slot of a dead holder is free after one TTL. Slots(1) is an ordinary lock.
//
// All callers should give the same n for a name. If they do not, the least n among the
// holders and the caller counts, so a change of n can be rolled out while others run. A
// caller without Slots has the lock alone. Like a [Shared] lock, a slot has no fencing
// token.
//
// The rules for mixed kinds and differing n are weaker on stores with
// Guarantees.NumberedSlots: see that field.
//
// Acquire returns ErrUnsupported if Guarantees.Slots is false.
func Slots(n int) Option {
	return option(func(s *settings) error {
		if n < 1 || n > MaxSlots {
			return fmt.Errorf("%w: Slots %d is out of range (1 to %d)", ErrInvalid, n, MaxSlots)
		}
		s.others = n - 1
		return nil
	})
}

// MaxSlots is the greatest number of slots of a lock.
const MaxSlots = 10_000

// Owner sets the label that others see while the lock is held. It may have up to 256 bytes,
// and the default is the host's name and the process ID. The label is only for people:
// several holders may have the same one.
//
// With postgres:// and mysql://, other processes see only the label of a leader (see
// package leader). With postgres+table:// and mysql+table://, they see every label.
func Owner(label string) Option {
	return option(func(s *settings) error {
		if len(label) > MaxOwnerLen {
			return fmt.Errorf("%w: owner label of %d bytes is above the maximum of %d", ErrInvalid, len(label), MaxOwnerLen)
		}
		s.owner = label
		return nil
	})
}

// Grace keeps others out for an extra time d if the holder dies or is cut off from the
// store. Use it to give work time to stop when a resource cannot check fencing tokens. It
// does not delay a Release.
func Grace(d time.Duration) Option {
	return option(func(s *settings) error {
		if d < 0 {
			return fmt.Errorf("%w: Grace %v is negative", ErrInvalid, d)
		}
		s.grace, s.graceIfExpiring = d, 0
		return nil
	})
}

// Logger makes the Locker log outages, failed renewals and losses. Without it, the Locker
// logs nothing. The redlock and postgres stores warn through their own Options.Logger.
// Package once warns through this one, or else through [slog.Default].
func Logger(l *slog.Logger) SetupOption {
	return setupOption(func(s *setup) error {
		if l == nil {
			return fmt.Errorf("%w: nil Logger (omit the option to disable logging)", ErrInvalid)
		}
		s.log = l
		return nil
	})
}

// Observe calls o for every [Event], with no mutex held. If the option is given more than
// once, all Observers are called.
func Observe(o Observer) SetupOption {
	return setupOption(func(s *setup) error {
		if o == nil {
			return fmt.Errorf("%w: nil Observer", ErrInvalid)
		}
		if first := s.observe; first != nil {
			s.observe = func(ctx context.Context, e Event) { first(ctx, e); o(ctx, e) }
			return nil
		}
		s.observe = o
		return nil
	})
}

// TokenBase adds n to every fencing token. Use it to keep tokens growing after a move to a
// store whose tokens are smaller, or after a restore. A store without tokens refuses it
// with ErrNoToken.
func TokenBase(n Token) SetupOption {
	return setupOption(func(s *setup) error {
		if n < 0 {
			return fmt.Errorf("%w: TokenBase %d is negative", ErrInvalid, n)
		}
		s.tokenBase = n
		return nil
	})
}
