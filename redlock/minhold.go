package redlock

// markReleased notes that only MinHold or a ticket keeps the lock, so that no server is refilled.
func (cs *claimState) markReleased() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.released = true
}
