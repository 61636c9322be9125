package main

import (
	"context"
	"fmt"
	"time"
)

const (
	noticeable = 500 * time.Millisecond // a shorter wait is not reported
	slowAnswer = 3 * time.Second        // a store that takes longer is reported

	firstReminder = 15 * time.Second
	maxReminder   = 5 * time.Minute // some CI systems end a job that is silent for ten minutes
)

// waitReason says why a wait goes on. The zero value means that there is nothing to say yet.
type waitReason struct {
	text   string
	id     string // a reason with another id is reported at once
	outage bool   // it is reported even with --quiet
}

// reasonFunc finds the reason for a wait that has lasted for waited.
type reasonFunc func(ctx context.Context, waited time.Duration) waitReason

// slowStore is the reason for a wait for an answer of the store.
func slowStore(_ context.Context, waited time.Duration) waitReason {
	if waited < slowAnswer {
		return waitReason{}
	}
	return waitReason{text: "no answer yet"}
}

func outage(err error) waitReason {
	return waitReason{text: err.Error() + "; retrying", id: "outage", outage: true}
}

// waiting reports one wait: why it began, now and then that it goes on, and its end.
type waiting struct {
	r     *reporter
	what  string
	why   reasonFunc
	began time.Time

	said     bool
	id       string        // of the reason that was reported last
	pause    time.Duration // between reminders
	remindAt time.Time
}

// await reports a wait for what, if it is noticeable, until end is called.
func (r *reporter) await(what string, why reasonFunc) (end func()) {
	return r.newWaiting(what, why).watch()
}

// announce is await for a wait that is reported however short it is.
func (r *reporter) announce(what string, why reasonFunc) (end func()) {
	w := r.newWaiting(what, why)
	w.look(context.Background())
	return w.watch()
}

func (r *reporter) newWaiting(what string, why reasonFunc) *waiting {
	return &waiting{r: r, what: what, why: why, began: time.Now(), pause: firstReminder}
}

func (w *waiting) watch() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for next := noticeable; ; next = w.look(ctx) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(next):
			case <-w.r.outages:
			}
		}
	}()
	return func() {
		cancel()
		if <-done; w.said {
			waited := time.Since(w.began)
			w.r.progress(fmt.Sprintf("waited %s for %s", short(waited), w.what), "waited", "what", w.what, "seconds", waited.Seconds())
			w.r.flush(100 * time.Millisecond) // before COMMAND's output
		}
	}
}

// look reports the reason if it is new or a reminder is due, and returns when to look again.
func (w *waiting) look(ctx context.Context) time.Duration {
	reason := w.why(ctx, time.Since(w.began))
	if reason.text == "" || ctx.Err() != nil {
		return noticeable
	}
	waited, due := time.Since(w.began), !time.Now().Before(w.remindAt)
	if (due || reason.id != w.id) && (reason.outage || !w.r.quiet || w.r.log != nil) {
		line := fmt.Sprintf("waiting for %s: %s", w.what, reason.text)
		if w.said && reason.id == w.id {
			line = fmt.Sprintf("still waiting for %s after %s: %s", w.what, short(waited), reason.text)
		}
		w.r.progress(line, "blocked", "what", w.what, "reason", reason.text, "seconds", waited.Seconds())
		w.said = true
	}
	if w.id = reason.id; due {
		w.remindAt, w.pause = time.Now().Add(w.pause), min(2*w.pause, maxReminder)
	}
	// Finding the reason may cost a request, and many processes may wait.
	if reason.outage || w.r.terminal {
		return time.Second
	}
	return time.Until(w.remindAt)
}
