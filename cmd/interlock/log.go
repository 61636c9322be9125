package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
)

// reporter writes messages to standard error: as JSON for programs, or for people as
// single lines, and only if something is wrong.
type reporter struct {
	log      *slog.Logger // nil for people
	quiet    bool         // do not report that the lock is held
	terminal bool         // a person is watching
	secrets  secrets
	warnings io.Writer     // gets the store's warnings, and the reports of waits
	outages  chan struct{} // gets a value when the Locker warns about a lock

	lastError atomic.Pointer[string] // why the Locker is retrying an acquisition or a renewal, or nil
}

// withLastError adds the store's error to text, if the Locker is retrying after one.
func (r *reporter) withLastError(text string) string {
	if cause := r.lastError.Load(); cause != nil {
		return text + "; last error: " + *cause
	}
	return text
}

func newReporter(asJSON, quiet bool) *reporter {
	r := &reporter{quiet: quiet, terminal: isTerminal(os.Stderr), secrets: argumentSecrets, warnings: os.Stderr, outages: make(chan struct{}, 1)}
	if asJSON {
		r.log = jsonLogger(os.Stderr)
	}
	return r
}

func jsonLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{
		Level: slog.LevelDebug,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			switch a.Value.Any().(type) {
			case string, error:
				return slog.String(a.Key, argumentSecrets.redact(a.Value.String()))
			}
			return a
		},
	}))
}

// logger returns the logger for a Locker.
func (r *reporter) logger() *slog.Logger {
	if r.log != nil {
		return r.log
	}
	return slog.New(warningHandler{slog.DiscardHandler, r.warnings, r.outages, &r.lastError})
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
		if a.Key == "name" {
			h.handleLockRecord(record)
			return nil
		}
		if a.Key != "backend" {
			parts = append(parts, a.Value.String())
		}
	}
	if record.Level < slog.LevelWarn {
		return nil
	}
	_, err := fmt.Fprintln(h.w, "interlock: warning: "+oneLine(strings.Join(parts, ": ")))
	return err
}

// handleLockRecord notes that the Locker has begun to retry, or has recovered.
func (h warningHandler) handleLockRecord(record slog.Record) {
	if record.Level < slog.LevelWarn {
		h.lastError.Store(nil)
		return
	}
	for a := range record.Attrs {
		if err, ok := a.Value.Any().(error); ok && errors.Is(err, lock.ErrUnavailable) {
			h.lastError.Store(new(err.Error()))
		}
	}
	select {
	case h.outages <- struct{}{}:
	default:
	}
}

// background writes to standard error from a goroutine of its own. Whoever reads the log may
// be stuck, and the lock must be renewed and freed all the same.
type background chan logLine

// logLine has a text to write, or a channel to close when all before it is written.
type logLine struct {
	text    []byte
	written chan struct{}
}

// logInBackground has r log without a wait, until end is called. That waits a moment for what
// is not written yet.
func (r *reporter) logInBackground() (end func()) {
	lines := make(background, 1000)
	r.warnings = lines
	if r.log != nil {
		r.log = jsonLogger(lines)
	}
	ended := make(chan struct{})
	go func() {
		for {
			select {
			case <-ended:
				return
			case line := <-lines:
				if line.written != nil {
					close(line.written)
					continue
				}
				_, _ = os.Stderr.Write(line.text)
			}
		}
	}()
	return sync.OnceFunc(func() {
		r.flush(time.Second)
		close(ended)
	})
}

// flush waits until what was logged in the background is written, but not longer than limit.
func (r *reporter) flush(limit time.Duration) {
	lines, ok := r.warnings.(background)
	if !ok {
		return
	}
	written := make(chan struct{})
	select {
	case lines <- logLine{written: written}:
	default: // it is full
	}
	select {
	case <-written:
	case <-time.After(limit):
	}
}

// Write implements [io.Writer]. If a thousand lines wait, the next ones are dropped.
func (b background) Write(line []byte) (int, error) {
	select {
	case b <- logLine{text: bytes.Clone(line)}:
	default:
	}
	return len(line), nil
}

// note logs a step that went well.
func (r *reporter) note(event string, args ...any) {
	if r.log != nil {
		r.log.Info(event, args...)
	}
}

// progress reports the state of a wait: as text to people, and as an event to programs.
func (r *reporter) progress(text, event string, args ...any) {
	if r.log != nil {
		r.log.Info(event, args...)
		return
	}
	fmt.Fprintln(r.warnings, "interlock: "+oneLine(r.secrets.redact(text)))
}

// interrupted logs the signal that has ended a wait, and returns the exit code.
func (r *reporter) interrupted(s os.Signal) int {
	r.note("interrupted", "signal", s.String())
	return exitSignal + signalNumber(s)
}

// skipped reports why COMMAND is left to another run.
func (r *reporter) skipped(event, text string) {
	if r.log != nil || !r.quiet {
		r.warn(event, text)
	}
}

// warn reports a problem that does not affect the exit code.
func (r *reporter) warn(event, text string) { r.say(slog.LevelWarn, event, text) }

// fail reports the problem that decides the exit code.
func (r *reporter) fail(event, text string) { r.say(slog.LevelError, event, text) }

func (r *reporter) say(level slog.Level, event, text string) {
	text = oneLine(r.secrets.redact(text))
	if r.log != nil {
		r.log.Log(context.Background(), level, event, "error", text)
		return
	}
	fmt.Fprintln(os.Stderr, "interlock: "+text)
}

// oneLine joins the lines of a message.
func oneLine(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "; ")
}
