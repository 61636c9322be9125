//go:build linux

package operations

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// timeline merges a schedule's steps with the logs of its servers and Lockers, into a file in logDir.
type timeline struct {
	mu    sync.Mutex
	lines []string // each begins with its time
}

const timelineClock = "15:04:05.000"

func newTimeline(t *testing.T) *timeline {
	l, file := new(timeline), filepath.Join(logDir, "schedules", path.Base(t.Name())+".log")
	t.Cleanup(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		n := len(timelineClock)
		slices.SortStableFunc(l.lines, func(a, b string) int { return strings.Compare(a[:n], b[:n]) })
		text := strings.Join(l.lines, "\n") + "\n"
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Error(err)
		} else if t.Failed() {
			t.Log("the timeline is in", strings.TrimLeft(file, "./"))
		}
	})
	return l
}

func (l *timeline) add(format string, args ...any) {
	l.addAt(time.Now(), "== "+format, args...)
}

func (l *timeline) addAt(at time.Time, format string, args ...any) {
	l.addLine(at.Format(timelineClock) + " " + fmt.Sprintf(format, args...))
}

func (l *timeline) addLine(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
}

// serverLogLine matches a server's role, the time and the message.
var serverLogLine = regexp.MustCompile(`(?m)^\d+:(\w) \d+ \w+ \d+ (\d\d:\d\d:\d\d\.\d{3}) . (.*)$`)

// addLogOf adds what a server has logged since its last start, which empties the file.
func (l *timeline) addLogOf(server *testserver.Redis) {
	text, err := os.ReadFile(filepath.Join(server.Dir(), "redis.log"))
	if err != nil {
		l.add("no log of %d: %v", server.Port(), err)
	}
	for _, m := range serverLogLine.FindAllStringSubmatch(string(text), -1) {
		l.addLine(fmt.Sprintf("%s %d:%s %s", m[2], server.Port(), m[1], m[3]))
	}
}

func (l *timeline) logger(caller string) *slog.Logger {
	return slog.New(slog.NewTextHandler(l, nil)).With("caller", caller)
}

// Write takes one record of a Locker's log.
func (l *timeline) Write(record []byte) (int, error) {
	_, message, _ := strings.Cut(strings.TrimSpace(string(record)), " ") // without its time
	l.addAt(time.Now(), "%s", message)
	return len(record), nil
}
