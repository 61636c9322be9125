package lock

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/interlock-go/lock/internal/engine/settings"
)

// noteWait records how an Acquire has ended, and logs a holder on which callers keep giving up.
func (l *locker) noteWait(name string, s *settings.Lock, err error) {
	if l.setup.Log == settings.NoLogger || s.Repeated {
		return
	}
	if err == nil {
		l.giveUps.Granted(name)
		return
	}
	held, ok := errors.AsType[*HeldError](err)
	if !ok || held.past || !l.giveUps.Add(name) {
		return
	}
	if guarded, isResumeLock := s.ResumeLockOf.(*Handle); isResumeLock {
		name = guarded.name
	}
	go l.logIfStuck(name, *held) // a copy, since the caller owns the error
}

// logIfStuck logs the holder of the lock that held describes, under the name that the user knows.
func (l *locker) logIfStuck(name string, held HeldError) {
	e := l.longestHolder(&held)
	report, ok := l.giveUps.Judge(held.Name, e.ID, e.HeldFor)
	if !ok {
		return
	}
	args := []any{"name", name, "holder", e.Owner}
	if e.Client != "" {
		args = append(args, "client", e.Client)
	}
	key := "held_for"
	if e.HeldFor == 0 {
		key = "held_for_at_least"
	}
	args = append(args, key, report.HeldFor.Round(time.Second).String(), "gave_up", report.Callers)
	l.log(slog.LevelWarn, "callers keep giving up on one holder", args...)
}

// longestHolder asks the store, since a waiter's last answer may be old. If the store cannot be
// inspected, it relies on that answer. The Entry is zero if the lock is free.
func (l *locker) longestHolder(held *HeldError) (longest Entry) {
	ctx, cancel := context.WithTimeout(l.open, requestTimeout)
	defer cancel()
	all, err := Inspect(ctx, l, held.Name)
	if errors.Is(err, ErrUnsupported) || errors.Is(err, ErrRefused) {
		return Entry{ID: held.Owner, Owner: held.Owner, HeldFor: held.HeldFor}
	}
	for _, e := range all {
		if !e.Waits && (longest.ID == "" || e.HeldFor > longest.HeldFor) {
			longest = e
		}
	}
	return longest
}
