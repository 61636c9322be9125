package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/driver"
)

// benchTarget is a store to measure.
type benchTarget struct {
	url      string
	name     string // in the report; "" for that of its backend
	position string // in errors
}

func urlTargets(cmd *cobra.Command, urls []string) (targets []benchTarget, _ error) {
	if len(urls) == 0 {
		url, err := storeURL(cmd, "")
		if err != nil {
			return nil, err
		}
		urls = []string{url}
		warnOfUnusedSecond(cmd)
	}
	for i, url := range urls {
		targets = append(targets, benchTarget{url: url, position: positionOf(i, urls)})
	}
	return targets, nil
}

// entryTargets reports the entries that have a mistake, and returns the others' stores. Those of a
// move are measured one by one, since only the users' own locks may affect a move's tokens.
func entryTargets(cmd *cobra.Command, args []string) (targets []benchTarget, code int, _ error) {
	chosen, err := selectEntries(cmd, args...)
	if err != nil {
		return nil, 0, err
	}
	for _, name := range chosen.names {
		s, err := chosen.stores(name)
		if err == nil {
			err = s.checkEntry(cmd.Context())
		}
		if isMisuse(err) { // the report shows a dead store
			code = max(code, notAcquired(report.Text(), cmd, err))
			continue
		}
		targets = append(targets, benchTarget{url: s.url, name: name, position: s.entry.label()})
		if s.second != "" {
			targets = append(targets, benchTarget{url: s.second, name: name + ".second_url", position: s.entry.label()})
		}
	}
	return targets, code, nil
}

// benchStore is a target with its two Lockers, or with the reason why it did not open.
type benchStore struct {
	benchTarget

	locker, peer lock.Locker
	err          error
}

// openTargets opens all stores at once, and closes them so: both take seconds on a dead one. It
// fails if a URL is wrong, or no store opens.
func openTargets(ctx context.Context, targets []benchTarget) (all []*benchStore, closeAll func(), err error) {
	var calls sync.WaitGroup
	for _, target := range targets {
		s := &benchStore{benchTarget: target}
		all = append(all, s)
		calls.Go(func() { s.err = s.open(ctx) })
	}
	calls.Wait()
	closeAll = func() {
		for _, s := range all {
			for _, l := range []lock.Locker{s.locker, s.peer} {
				if l != nil {
					calls.Go(func() { _ = l.Close() }) // the report has the store's error
				}
			}
		}
		calls.Wait()
	}
	noneOpen := !slices.ContainsFunc(all, func(s *benchStore) bool { return s.err == nil })
	for _, s := range all {
		if noneOpen || isMisuse(s.err) {
			err = errors.Join(err, ofStore(s.position, s.err))
		}
	}
	if err != nil {
		closeAll()
		return nil, nil, err
	}
	return all, closeAll, nil
}

func (s *benchStore) open(ctx context.Context) (err error) {
	if s.url, err = withoutParams(s.url, holdParams...); err != nil {
		return err
	}
	if s.locker, err = openStore(ctx, s.url); err != nil {
		return err
	}
	s.peer, err = openStore(ctx, s.url, noWarnings)
	return err
}

// nameBeside returns a name for the report that is not taken.
func (s *benchStore) nameBeside(taken []string) string {
	base := s.name
	switch {
	case base != "":
	case s.err == nil:
		base = s.locker.Guarantees().Backend
	default:
		u, _ := driver.ParseURL(s.url) // open has checked it
		base = u.Scheme
	}
	name := base
	for n := 2; slices.Contains(taken, name); n++ {
		name = fmt.Sprintf("%s-%d", base, n)
	}
	return name
}
