package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// history is what happened, in order.
type history struct {
	began time.Time

	mu     sync.Mutex
	events []event
	labels map[string]string // by a request's ID: whose it is
	unsure map[string]int    // by server and lock: the event of a SET NX that may have failed
}

type event struct {
	at   time.Duration
	lock string // the lock that it concerns; "" for all
	text string
}

func (h *history) note(lock, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, event{time.Since(h.began), lock, fmt.Sprintf(format, args...)})
}

// command notes what a script does to a lock, with labels in place of IDs.
func (h *history) command(s *server, cmd string, args []string) {
	if cmd == "PUBLISH" {
		id, _, _ := strings.Cut(args[1], " ")
		if whose := h.whose(id); whose != "" {
			h.note(whose[strings.IndexByte(whose, '@')+1:], "%s: tells %s that it has the lock", s.name, whose)
		}
		return
	}
	lock, part, ok := strings.Cut(strings.TrimPrefix(args[0], "interlock:{"), "}")
	if !ok || strings.HasPrefix(lock, "~") {
		return
	}
	place := s.name + lock
	switch {
	case cmd == "SET" && part == "":
		f := strings.SplitN(args[1], " ", 3)
		if len(f) < 3 {
			return
		}
		h.know(f[0], f[2])
		h.note(lock, "%s: the lock is %s's for %s ms", s.name, f[2], args[len(args)-1])
		if slices.Contains(args, "NX") { // unless the script now asks how long another has it
			h.mu.Lock()
			h.unsure[place] = len(h.events) - 1
			h.mu.Unlock()
			return
		}
	case cmd == "PTTL" && part == "":
		h.mu.Lock()
		if i, ok := h.unsure[place]; ok {
			h.events[i].text = ""
		}
		h.mu.Unlock()
	case cmd == "HSET":
		if f := strings.SplitN(args[2], " ", 5); len(f) == 5 {
			h.know(args[1], f[4])
			h.note(lock, "%s: %s is in the queue", s.name, f[4])
		}
	case cmd == "HDEL":
		h.note(lock, "%s: %s is off the queue", s.name, h.whose(args[1]))
	case cmd == "DEL" && part == "":
		h.note(lock, "%s: the lock is free", s.name)
	case cmd == "PEXPIRE" && part == "":
		h.note(lock, "%s: the lock has %s ms", s.name, args[1])
	case cmd == "GET":
		return
	}
	h.mu.Lock()
	delete(h.unsure, place)
	h.mu.Unlock()
}

func (h *history) know(id, label string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.labels[id] = label
}

func (h *history) whose(id string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.labels[id]
}

// last are the last n events that concern a lock.
func (h *history) last(lock string, n int) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var lines []string
	for _, e := range slices.Backward(h.events) {
		if e.text != "" && (e.lock == "" || e.lock == lock) {
			lines = append(lines, fmt.Sprintf("%12.6f  %s", e.at.Seconds(), e.text))
		}
		if len(lines) == n {
			break
		}
	}
	slices.Reverse(lines)
	return strings.Join(lines, "\n")
}
