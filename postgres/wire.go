package postgres

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// look is the longest time for which Read blocks without an answer, so that the
	// caller can check its ctx. A callback on ctx would cost more than everything else
	// that the client does for a statement.
	look = 25 * time.Millisecond
	// restsAfter is how long after a statement the watcher starts to read.
	restsAfter = 5 * time.Millisecond
)

// wire is a session's connection. The sender of a statement reads the answer. While the
// session rests a watcher reads, so that the end of the connection is noticed at once.
// The timers are changed as rarely as possible, since each change wakes a thread.
type wire struct {
	net.Conn
	at      string // the address that was dialled
	chosen  bool   // the server was chosen by its state: target_session_attrs, or several hosts
	stirred func() // called when data or an error arrives between statements; nil while pgconn uses the connection

	mu      sync.Mutex
	left    sync.Cond   // signals that the watcher has stopped
	rest    *time.Timer // calls watch
	resting bool        // rest is running
	used    time.Time   // when the last statement ended
	until   time.Time   // Read's deadline
	busy    bool        // a statement is under way
	watched bool        // the watcher is reading
	brief   bool        // Read returns only data that has arrived
	ahead   []byte      // what the watcher has read
	err     error       // the watcher's error
}

func newWire(c net.Conn) *wire {
	w := &wire{Conn: c}
	w.left.L = &w.mu
	return w
}

// settle takes the connection over from pgconn.
func (w *wire) settle(stirred func()) {
	_ = w.SetDeadline(time.Time{})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stirred, w.resting = stirred, true
	w.rest = time.AfterFunc(restsAfter, w.watch)
}

// begin marks the start of a statement. If brief, Read returns only data that has arrived.
func (w *wire) begin(brief bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy, w.brief = true, brief
	if w.watched { // the watcher stops while the server works
		_ = w.SetReadDeadline(time.Unix(1, 0))
	}
}

// end marks the end of a statement.
func (w *wire) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy, w.used = false, time.Now()
	if !w.resting {
		w.resting = true
		w.rest.Reset(restsAfter)
	}
}

// watch reads until something comes, or a statement begins.
func (w *wire) watch() {
	w.mu.Lock()
	early := restsAfter - time.Since(w.used)
	if w.resting = !w.busy && early > 0; w.resting {
		w.rest.Reset(early)
	}
	if w.resting || w.busy || w.watched {
		w.mu.Unlock()
		return
	}
	if len(w.ahead) == 0 && w.err == nil {
		w.watched, w.until = true, time.Time{}
		_ = w.SetReadDeadline(w.until)
		w.mu.Unlock()
		buf := make([]byte, 512)
		n, err := w.Conn.Read(buf)
		w.mu.Lock()
		w.watched = false
		w.ahead = buf[:n]
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			w.err = err
		}
		w.left.Broadcast()
	}
	stirs := !w.busy && (len(w.ahead) > 0 || w.err != nil)
	w.mu.Unlock()
	if stirs {
		w.stirred()
	}
}

// Read returns os.ErrDeadlineExceeded if nothing arrives for a moment. It can then be
// called again.
func (w *wire) Read(p []byte) (int, error) {
	w.mu.Lock()
	for w.watched {
		w.left.Wait()
	}
	n, err := copy(p, w.ahead), w.err
	w.ahead = w.ahead[n:]
	wait := n == 0 && err == nil && !w.brief
	if now := time.Now(); wait && w.stirred != nil && w.until.Sub(now) < look/2 {
		w.until = now.Add(look)
		_ = w.SetReadDeadline(w.until)
	}
	w.mu.Unlock()
	switch {
	case wait:
		return w.Conn.Read(p)
	case n > 0:
		return n, nil
	case err != nil:
		return 0, err
	}
	return 0, os.ErrDeadlineExceeded
}
