package report

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/cmd/interlock/internal/format"
)

// When a wait is reported.
const (
	Noticeable = 500 * time.Millisecond // a shorter wait is not reported
	SlowAnswer = 3 * time.Second        // a store that takes longer is reported

	firstReminder = 15 * time.Second
	maxReminder   = 5 * time.Minute // some CI systems end a job that is silent for ten minutes
)

// Reason says why a wait goes on. The zero value means that there is nothing to say yet.
type Reason struct {
	Text   string
	ID     string // a reason with another ID is reported at once
	Outage bool   // it is reported even with --quiet
}

// ReasonFunc finds the reason for a wait that has lasted for waited.
type ReasonFunc func(ctx context.Context, waited time.Duration) Reason

// SlowStore is the reason for a wait for an answer of the store.
func SlowStore(_ context.Context, waited time.Duration) Reason {
	if waited < SlowAnswer {
		return Reason{}
	}
	return Reason{Text: "no answer yet"}
}

// Outage is the reason for a wait for a store that has failed with err.
func Outage(err error) Reason {
	return Reason{Text: err.Error() + "; retrying", ID: "outage", Outage: true}
}

// waiting reports one wait: why it began, now and then that it goes on, and its end.
type waiting struct {
	r     *Reporter
	what  string
	why   ReasonFunc
	began time.Time

	said     bool
	id       string        // of the reason that was reported last
	pause    time.Duration // between reminders
	remindAt time.Time
}

// Await reports a wait for what, if it is noticeable, until end is called.
func (r *Reporter) Await(what string, why ReasonFunc) (end func()) {
	return r.newWaiting(what, why).watch()
}

// Announce is Await for a wait that is reported however short it is.
func (r *Reporter) Announce(what string, why ReasonFunc) (end func()) {
	w := r.newWaiting(what, why)
	w.look(context.Background())
	return w.watch()
}

func (r *Reporter) newWaiting(what string, why ReasonFunc) *waiting {
	return &waiting{r: r, what: what, why: why, began: time.Now(), pause: firstReminder}
}

func (w *waiting) watch() (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for next := Noticeable; ; next = w.look(ctx) {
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
		<-done
		if w.said {
			waited := time.Since(w.began)
			w.r.progress(fmt.Sprintf("waited %s for %s", format.Duration(waited), w.what), "waited", "what", w.what, "seconds", waited.Seconds())
			backlog.flush(orderTimeout) // before COMMAND's output
		}
	}
}

// look reports the reason if it is new or a reminder is due, and returns when to look again.
func (w *waiting) look(ctx context.Context) time.Duration {
	reason := w.why(ctx, time.Since(w.began))
	if reason.Text == "" || ctx.Err() != nil {
		return Noticeable
	}
	waited, due := time.Since(w.began), !time.Now().Before(w.remindAt)
	if (due || reason.ID != w.id) && (reason.Outage || !w.r.IsQuiet()) {
		line := fmt.Sprintf("waiting for %s: %s", w.what, reason.Text)
		if w.said && reason.ID == w.id {
			line = fmt.Sprintf("still waiting for %s after %s: %s", w.what, format.Duration(waited), reason.Text)
		}
		w.r.progress(line, "blocked", "what", w.what, "reason", reason.Text, "seconds", waited.Seconds())
		w.said = true
	}
	w.id = reason.ID
	if due {
		w.remindAt, w.pause = time.Now().Add(w.pause), min(2*w.pause, maxReminder)
	}
	// Finding the reason may cost a request, and many processes may wait.
	if reason.Outage || w.r.terminal {
		return time.Second
	}
	return time.Until(w.remindAt)
}
