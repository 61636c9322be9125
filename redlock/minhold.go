package redlock

// markReleased notes that only MinHold or a ticket keeps the lock, so that no server is refilled.
func (h *claimState) markReleased() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.released = true
}
