//go:build compat

package compat

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

const (
	// A sweep removes a row or Lease about an hour after its lock has ended. So after
	// sweepAge it finds unused ones, and must leave a lock that was detached for detachTime.
	sweepAge   = 2 * time.Hour
	detachTime = 3 * time.Hour
	// recordAge stands for any time.
	recordAge = 50 * 365 * 24 * time.Hour

	scheduled = "2026-03-29T01:00:00Z"
)

// checkRecord has today's code record a success, which the release must neither show nor remove.
func checkRecord(t *testing.T, s server, old, current build) error {
	name, writer, reader := newName(), current.open(t, s.address), old.open(t, s.address)
	if err := errors.Join(writer.do("record", name, scheduled), writer.do("close"), checkShown(reader, name, "")); err != nil {
		return err
	}
	// The release cleans up after its own lock of that name, at the latest in Close.
	if err := errors.Join(reader.do("acquire", name), checkShown(reader, name, name), reader.do("release")); err != nil {
		return err
	}
	awaitPruning(t, s)
	if err := reader.do("close"); err != nil {
		return err
	}
	sweep(t, s, old, recordAge)
	writer = current.open(t, s.address)
	last, err := writer.call("ok", "last", name)
	if err == nil && last != scheduled {
		return fmt.Errorf("the record %s is %s after the clean-up of %s", scheduled, last, old.name)
	}
	return errors.Join(err, writer.do("close"))
}

// checkDetached has today's code detach a lock, which must keep the release out until another
// process has resumed and released it. age is how much time seems to pass before the sweep.
func checkDetached(t *testing.T, s server, old, current build, age time.Duration) error {
	name, first, second, other := newName(), current.open(t, s.address), current.open(t, s.address), old.open(t, s.address)
	excluded := func(when string) error {
		if _, err := other.call("held", "try", name); err != nil {
			return fmt.Errorf("a detached lock %s: %w", when, err)
		}
		return nil
	}
	if err := first.do("acquire", name, "detachable"); err != nil {
		return err
	}
	ticket, err := first.call("ok", "detach", detachTime.String())
	if err = errors.Join(err, first.do("close"), excluded("after Close"), checkShown(other, name, name), other.do("close")); err != nil {
		return err
	}
	sweep(t, s, old, age)
	other = old.open(t, s.address)
	if err := excluded("after the sweep"); err != nil {
		return err
	}
	if err := errors.Join(second.do("resume", ticket), excluded("after Resume"), second.do("release")); err != nil {
		return err
	}
	return errors.Join(other.do("acquire", name), other.do("release"), other.do("close"), second.do("close"))
}

// bothWays runs a check of records or tickets from the release to today's code and back.
func bothWays(t *testing.T, url string, old, current build, check func(from, to *peer) error) error {
	a, b := old.open(t, url), current.open(t, url)
	return errors.Join(check(a, b), check(b, a), a.do("close"), b.do("close"))
}

// checkRecordIsRead has one version record a success, which the other must read.
func checkRecordIsRead(from, to *peer) error {
	name := newName()
	if err := from.do("record", name, scheduled); err != nil {
		return err
	}
	last, err := to.call("ok", "last", name)
	if err == nil && last != scheduled {
		return fmt.Errorf("%s reads the record %s of %s as %s", to.name, scheduled, from.name, last)
	}
	return err
}

// checkTicketIsResumed has one version detach a lock, which the other must resume and release.
func checkTicketIsResumed(from, to *peer) error {
	name := newName()
	if err := from.do("acquire", name, "detachable"); err != nil {
		return err
	}
	ticket, err := from.call("ok", "detach", detachTime.String())
	if err != nil {
		return err
	}
	if err := to.do("resume", ticket); err != nil {
		return err
	}
	_, err = from.call("held", "try", name)
	return errors.Join(err, to.do("release"), from.do("acquire", name), from.do("release"))
}

// checkShown compares the names that List of all locks and Inspect of one return.
func checkShown(p *peer, name, want string) error {
	for _, words := range [][]string{{"list"}, {"inspect", name}} {
		got, err := p.call("ok", words...)
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("%s: %s shows %q, want %q", p.name, strings.Join(words, " "), got, want)
		}
	}
	return nil
}

// checkLabel has today's code lead, with the further locks that show its label on a store without data.
// The release must still see one holder, and get the lock afterwards.
func checkLabel(t *testing.T, s server, old, current build) error {
	name, leader, other := newName(), current.open(t, s.address), old.open(t, s.address)
	if err := leader.do("lead", name); err != nil {
		return err
	}
	if _, err := other.call("held", "try", name); err != nil {
		return err
	}
	if got, err := other.call("ok", "inspect", name); err != nil || got != name {
		return errors.Join(fmt.Errorf("%s shows the leader as %q", old.name, got), err)
	}
	return errors.Join(leader.do("close"), other.do("acquire", name), other.do("release"))
}
