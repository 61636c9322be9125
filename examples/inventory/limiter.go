package main

import (
	"errors"
	"slices"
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

// do calls fn, or returns errBusy at once. A request counts for each of its SKUs.
func (l *limiter) do(command string, skus []string, fn func() error) error {
	if !l.enter(command, skus) {
		return errBusy
	}
	defer l.leave(command, skus)
	return fn()
}

func (l *limiter) enter(command string, skus []string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	isFull := func(sku string) bool { return l.byKind[requestKind{command, sku}] == maxRequestsPerSKU }
	if l.total == maxRequests || slices.ContainsFunc(skus, isFull) {
		return false
	}
	l.total++
	for _, sku := range skus {
		l.byKind[requestKind{command, sku}]++
	}
	return true
}

func (l *limiter) leave(command string, skus []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	for _, sku := range skus {
		kind := requestKind{command, sku}
		l.byKind[kind]--
		if l.byKind[kind] == 0 {
			delete(l.byKind, kind)
		}
	}
}
