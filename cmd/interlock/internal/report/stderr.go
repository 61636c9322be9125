package report

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/base/escape"
)

const (
	// StallTimeout is how long a reader may take nothing before it counts as stuck.
	StallTimeout = 5 * time.Second

	// orderTimeout is how long a message may delay the output that should follow it.
	orderTimeout = 100 * time.Millisecond
	// maxBacklog limits the messages that wait for a reader. The oldest are dropped.
	maxBacklog = 10_000
)

// Stderr is standard error for every message of the command. It escapes control characters, and
// waits only a moment for the reader. What is not written by then follows later: see [Drain].
var Stderr io.Writer = stream{orderTimeout}

// background is Stderr without any wait.
var background io.Writer = stream{}

type stream struct{ wait time.Duration }

func (s stream) Write(text []byte) (int, error) {
	backlog.add(escape.TerminalText(string(text)))
	backlog.flush(s.wait)
	return len(text), nil
}

// Progress replaces the current line of a terminal.
func Progress(text string) {
	backlog.add("\r\x1b[K" + escape.TerminalLine(text))
	backlog.flush(orderTimeout)
}

// Drain waits until all messages are written, unless the reader is stuck. Call it before the
// process exits, and after its locks are released.
func Drain() {
	for {
		before := backlog.written()
		if backlog.flush(StallTimeout) || backlog.written() == before {
			return
		}
	}
}

// Abandon has Drain wait only a moment, for a process that must exit at once.
func Abandon() {
	backlog.flush(orderTimeout)
	backlog.mu.Lock()
	defer backlog.mu.Unlock()
	backlog.abandoned = true
}

var backlog queue

// queue has the messages that are not written yet. A goroutine writes them while there are any.
type queue struct {
	mu        sync.Mutex
	texts     []string
	count     int           // of the messages that were written
	idle      chan struct{} // closed when the goroutine ends; nil if none runs
	abandoned bool
}

func (q *queue) add(text string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.texts) == maxBacklog {
		q.texts = q.texts[1:]
	}
	q.texts = append(q.texts, text)
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.writeTo(os.Stderr)
	}
}

func (q *queue) writeTo(w io.Writer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.texts) > 0 {
		text := q.texts[0]
		q.texts = q.texts[1:]
		q.mu.Unlock()
		_, _ = io.WriteString(w, text) // there is no other place to report an error
		q.mu.Lock()
		q.count++
	}
	close(q.idle)
	q.idle = nil
}

func (q *queue) written() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count
}

// flush reports whether there is nothing left to wait for within timeout.
func (q *queue) flush(timeout time.Duration) bool {
	q.mu.Lock()
	idle, abandoned := q.idle, q.abandoned
	q.mu.Unlock()
	if idle == nil || abandoned {
		return true
	}
	select {
	case <-idle:
		return true
	case <-time.After(timeout):
		return false
	}
}
