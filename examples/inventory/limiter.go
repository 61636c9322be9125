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
	if !l.add(1, command, skus) {
		return errBusy
	}
	defer l.add(-1, command, skus)
	return fn()
}

// add changes the counts by n, unless that would exceed a limit.
func (l *limiter) add(n int, command string, skus []string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	exceeds := func(sku string) bool { return l.byKind[requestKind{command, sku}]+n > maxRequestsPerSKU }
	if l.total+n > maxRequests || slices.ContainsFunc(skus, exceeds) {
		return false
	}
	l.total += n
	for _, sku := range skus {
		kind := requestKind{command, sku}
		if l.byKind[kind] += n; l.byKind[kind] == 0 {
			delete(l.byKind, kind)
		}
	}
	return true
}
