// Package report writes the command's messages to standard error.
//
//   - People get single lines, and only if something is wrong or takes long. Programs get each
//     step as JSON.
//   - A message shows no password from the arguments.
//   - A message shows no control character, since it may quote a store.
//   - The reader may be stuck, and a lock must be renewed and released all the same. So messages
//     go through a queue, and only [Drain] waits for it for more than a moment.
//   - A wait is reported with its reason: at its start, now and then, and at its end.
package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/format"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/driver"
)

// Options are the flags that affect messages.
type Options struct {
	JSON  bool
	Quiet bool // do not report that the lock is held

	// Background is for a command that holds a lock. Only Skipped, Warn and Fail then wait at all,
	// and only for people.
	Background bool
}

// Reporter writes messages. Its fields may be changed only before the first one.
type Reporter struct {
	Secrets  redact.Secrets // hidden in messages
	Warnings io.Writer      // gets the store's warnings, and the reports of waits

	log      *slog.Logger // nil for people
	quiet    bool
	terminal bool          // a person is watching
	outages  chan struct{} // gets a value when the Locker warns about a lock

	lastError atomic.Pointer[string] // why the Locker is retrying an acquisition or a renewal, or nil
}

// WithLastError adds the store's error to text, if the Locker is retrying after one that text lacks.
func (r *Reporter) WithLastError(text string) string {
	if cause := r.lastError.Load(); cause != nil && !strings.Contains(text, strings.TrimPrefix(*cause, lock.ErrUnavailable.Error()+": ")) {
		return text + "; last error: " + *cause
	}
	return text
}

// Text returns a Reporter for people.
func Text() *Reporter { return New(Options{}) }

// New returns a Reporter that writes to standard error.
func New(o Options) *Reporter {
	r := &Reporter{quiet: o.Quiet, terminal: format.IsTerminal(os.Stderr), Secrets: redact.Arguments, Warnings: Stderr, outages: make(chan struct{}, 1)}
	if o.Background {
		r.Warnings = background
	}
	if o.JSON {
		r.log = jsonLogger(r.Warnings)
	}
	return r
}

func jsonLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{
		Level: slog.LevelDebug,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			switch a.Value.Any().(type) {
			case string, error:
				return slog.String(a.Key, redact.Arguments.Hide(a.Value.String()))
			}
			return a
		},
	}))
}

// Logger returns the logger for a Locker.
func (r *Reporter) Logger() *slog.Logger {
	if r.log != nil {
		return r.log
	}
	return slog.New(warningHandler{slog.DiscardHandler, r.Warnings, r.outages, &r.lastError})
}

// warningHandler prints a Locker's warnings about its store. It drops those about one
// lock, whose outcome the command reports itself.
type warningHandler struct {
	slog.Handler
	w         io.Writer
	outages   chan<- struct{}
	lastError *atomic.Pointer[string]
}

func (warningHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}

func (h warningHandler) Handle(_ context.Context, record slog.Record) error {
	parts := []string{strings.TrimPrefix(record.Message, "lock: ")}
	for a := range record.Attrs {
		switch a.Key {
		case "name":
			h.handleLockRecord(record)
			return nil
		case "backend", "for", "servers", "was", "is": // the message is clear without these values
		default:
			parts = append(parts, a.Value.String())
		}
	}
	if record.Level < slog.LevelWarn {
		return nil
	}
	_, err := fmt.Fprintln(h.w, "interlock: warning: "+format.OneLine(strings.Join(parts, ": ")))
	return err
}

// handleLockRecord notes that the Locker has begun to retry, or has recovered.
func (h warningHandler) handleLockRecord(record slog.Record) {
	if record.Level < slog.LevelWarn {
		h.lastError.Store(nil)
		return
	}
	for a := range record.Attrs {
		switch err, _ := a.Value.Any().(error); {
		case errors.Is(err, driver.ErrSessionEnded), errors.Is(err, driver.ErrTaken): // the lock's own error has it
			h.lastError.Store(nil)
		case errors.Is(err, lock.ErrUnavailable), errors.Is(err, lock.ErrRefused), errors.Is(err, lock.ErrUnsupported):
			h.lastError.Store(new(err.Error()))
		}
	}
	select {
	case h.outages <- struct{}{}:
	default:
	}
}

// Note logs a step that went well.
func (r *Reporter) Note(event string, args ...any) {
	if r.log != nil {
		r.log.Info(event, args...)
	}
}

// Notice reports the state of a job's processes. People get only text, even with --quiet.
func (r *Reporter) Notice(level slog.Level, event, text string, args ...any) {
	text = r.Secrets.Hide(text)
	if r.log != nil {
		r.log.Log(context.Background(), level, event, append([]any{"message", text}, args...)...)
		return
	}
	fmt.Fprintln(r.Warnings, "interlock: "+text)
}

// IsQuiet reports whether routine messages are left out. JSON always has them.
func (r *Reporter) IsQuiet() bool { return r.quiet && r.log == nil }

// progress reports the state of a wait: as text to people, and as an event to programs.
func (r *Reporter) progress(text, event string, args ...any) {
	if r.log != nil {
		r.log.Info(event, args...)
		return
	}
	fmt.Fprintln(r.Warnings, "interlock: "+format.OneLine(r.Secrets.Hide(text)))
}

// Interrupted logs the signal that has ended a wait, and returns the exit code.
func (r *Reporter) Interrupted(s os.Signal) int {
	r.Note("interrupted", "signal", s.String())
	return exitcode.OfSignal(s)
}

// Skipped reports why COMMAND is left to another run.
func (r *Reporter) Skipped(event, text string) {
	if !r.IsQuiet() {
		r.Warn(event, text)
	}
}

// Warn reports a problem that does not affect the exit code.
func (r *Reporter) Warn(event, text string) { r.problem(slog.LevelWarn, event, text) }

// Fail reports the problem that decides the exit code.
func (r *Reporter) Fail(event, text string) { r.problem(slog.LevelError, event, text) }

// Suggest is Fail with a command after the text. That is printed as it is, so it must have no secret.
func (r *Reporter) Suggest(event, text, command string) {
	r.write(slog.LevelError, event, format.OneLine(r.Secrets.Hide(text))+" "+command)
}

func (r *Reporter) problem(level slog.Level, event, text string) {
	r.write(level, event, format.OneLine(r.Secrets.Hide(text)))
}

func (r *Reporter) write(level slog.Level, event, text string) {
	if r.log != nil {
		r.log.Log(context.Background(), level, event, "error", text)
		return
	}
	fmt.Fprintln(Stderr, "interlock: "+text)
}
