package main

import (
	"errors"
	"sync"
)

// Limits on the requests in flight. Without the first, a peak would slow all requests until each
// times out. Without the second, the buyers of one SKU would use up the first.
const (
	maxRequests       = 64
	maxRequestsPerSKU = 32
)

var errBusy = errors.New("too many requests in flight")

// requestKind includes the command, so that buyers cannot keep a restock out.
type requestKind struct{ command, sku string }

// limiter counts the requests in flight.
type limiter struct {
	mu     sync.Mutex
	total  int
	byKind map[requestKind]int
}

// do calls fn, or returns errBusy at once.
func (l *limiter) do(kind requestKind, fn func() error) error {
	if !l.enter(kind) {
		return errBusy
	}
	defer l.leave(kind)
	return fn()
}

func (l *limiter) enter(kind requestKind) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == maxRequests || l.byKind[kind] == maxRequestsPerSKU {
		return false
	}
	l.total++
	l.byKind[kind]++
	return true
}

func (l *limiter) leave(kind requestKind) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.byKind[kind]--
	if l.byKind[kind] == 0 {
		delete(l.byKind, kind)
	}
}
