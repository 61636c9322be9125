package file

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A lock that is released before its MinHold is over keeps its flock, and gets a release
// mark after the two slots. Only its own process can free it safely: another that removed
// the file might remove the next holder's. So that process polls for a Break.
const (
	releaseMark   = "released token=%d until=%d\n" // in microseconds since 1970
	releaseMarkAt = 2 * slotSize

	keepLease     = 1500 * time.Millisecond // package lock calls Free again within this time
	unlockTimeout = 5 * time.Second
)

// keep answers a Free that must keep others out for d.
func (l *claimState) keep(d time.Duration) driver.Answer {
	a := l.renew()
	if a.State != driver.Granted {
		return a
	}
	a.Left = min(d, keepLease)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.released {
		mark := fmt.Appendf(nil, releaseMark, l.token, time.Now().Add(d).UnixMicro())
		_, err := l.written.WriteAt(mark, releaseMarkAt)
		l.released = err == nil // the lock is kept on a full disk too
	}
	return a
}

// readReleaseMark returns the remaining MinHold of the holder with that token, or 0 if it
// has not released the lock.
func readReleaseMark(f *os.File, token int64) time.Duration {
	var buf [80]byte
	n, _ := f.ReadAt(buf[:], releaseMarkAt)
	var marked, until int64
	if _, err := fmt.Sscanf(string(buf[:n]), releaseMark, &marked, &until); err != nil || marked != token {
		return 0
	}
	return max(time.Until(time.UnixMicro(until)), time.Millisecond)
}

// minHoldLeft returns the remaining MinHold of a released exclusive lock, or 0.
func (s *store) minHoldLeft(name string) time.Duration {
	path := s.path(name)
	if info, err := os.Lstat(path); err != nil || info.Size() <= releaseMarkAt {
		return 0
	}
	f, err := openExisting(path, os.O_RDONLY|noFollow|noBlock)
	if err != nil {
		return 0
	}
	defer f.Close()
	r, _ := latestRecord(f)
	return readReleaseMark(f, r.token)
}

// awaitUnlock waits until the holder id no longer has the file at path.
func awaitUnlock(ctx context.Context, path, id string) error {
	ctx, cancel := context.WithTimeout(ctx, unlockTimeout)
	defer cancel()
	for {
		e, err := inspect(path)
		if err != nil || e.ID != id {
			return err
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return fmt.Errorf("%w: the process of %q has not unlocked the file; resume or kill it", driver.ErrUnavailable, e.Owner)
		}
	}
}
