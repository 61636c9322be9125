package file

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Bounds of the TTL. Locks do not expire here: the holder only checks its file every
// third of the TTL.
const (
	minTTL = 100 * time.Millisecond
	maxTTL = 720 * time.Hour
)

// store takes locks in one directory.
type store struct {
	dir     string
	fencing driver.Fencing
	now     func() time.Time // the wall clock, which tests replace
	waiters waiters
}

// Traits implements [driver.Store].
func (s *store) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend:  "file",
		Fencing:  s.fencing,
		Ends:     driver.EndsProcess,
		MinTTL:   minTTL,
		MaxTTL:   maxTTL,
		Shared:   true,
		Extend:   true, // the TTL is not stored
		Survives: driver.FaultClock,
	}}
}

// Close ends the waiters' watch. Locks that are still held, because their work still
// runs, are freed when the process ends.
func (s *store) Close() error { return s.waiters.close() }

// Do implements [driver.Store]. The Data of a claim is its lease if it has the lock, or
// its waiter if it waits.
func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	switch c.Op {
	case driver.Take:
		s.take(ctx, c)
	case driver.Renew:
		c.Answer = c.Data.(*lease).renew()
	case driver.Free:
		c.Answer = driver.Answer{State: driver.Gone}
		switch d := c.Data.(type) {
		case *lease:
			if c.Keep > 0 { // no clock could free it later, so keep it until Free is called again
				if a := d.keep(c.Keep); a.State != driver.Gone {
					c.Answer = a
					return
				}
			}
			if err := d.look(); errors.Is(err, errRemoved) {
				c.Answer = gone(err)
			}
			d.close()
		case *waiter:
			s.forget(d)
		}
	}
}

// renew answers whether the holder still has the lock.
func (l *lease) renew() driver.Answer {
	switch err := l.look(); {
	case err != nil:
		return gone(err)
	case l.isRevoked():
		return driver.Answer{State: driver.Gone, Err: driver.ErrRevoked}
	}
	l.refresh()
	return driver.Answer{State: driver.Granted}
}

func gone(err error) driver.Answer {
	if errors.Is(err, errRemoved) {
		return driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrTaken, err)}
	}
	return driver.Answer{Err: classify(err)}
}

// take tries the flock once. It opens the file only for reading: closing a file that is
// open for writing wakes every waiter, and a waiter that fails must not wake the others.
func (s *store) take(ctx context.Context, c *driver.Claim) {
	if l, ok := c.Data.(*lease); ok && l.look() == nil {
		c.Answer = driver.Answer{State: driver.Granted, Token: l.token}
		return
	}
	w, _ := c.Data.(*waiter)
	if w == nil && c.Queue {
		w = newWaiter()
	}
	c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w again and again", driver.ErrUnavailable, errRemoved)}
	// Releasing a lock removes its file. If that happens between open and flock, try again.
	for range 1000 {
		if err := ctx.Err(); err != nil {
			c.Err = fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
			break
		}
		l, owner, err := s.try(c, w)
		if errors.Is(err, errRemoved) {
			continue
		}
		switch {
		case err != nil:
			c.Err = classify(err)
		case l == nil:
			c.Answer = driver.Answer{State: driver.Held, Holder: owner, Left: s.minHoldLeft(c.Name)}
			if w != nil {
				c.State, c.Again = driver.Queued, s.waiters.retry(w)
				c.Data = w
				return
			}
		default:
			c.Answer = driver.Answer{State: driver.Granted, Token: l.token}
			c.Data = l
		}
		break
	}
	s.forget(w)
}

// forget ends a waiter's watch, and frees the lock's file if the waiter has that. w may
// be nil.
func (s *store) forget(w *waiter) {
	s.waiters.remove(w)
	if w != nil && w.first != nil {
		w.first.close()
	}
}

// Wait implements [driver.Waiter].
func (s *store) Wait(ctx context.Context, c *driver.Claim) {
	select {
	case <-c.Data.(*waiter).told:
	case <-ctx.Done():
	}
}

// errRemoved means that an open file is no longer the one at its path.
var errRemoved = errors.New("the lock's file was removed or replaced")

// try takes the lock, with its token, if it is free. If it is held, try returns a nil
// lease and the holder's label.
func (s *store) try(c *driver.Claim, w *waiter) (_ *lease, owner string, err error) {
	if c.Others > 0 {
		return s.share(c, w)
	}
	if w == nil { // a failing TryAcquire must not keep readers out, not even for a moment
		if owner, found, err := s.reader(s.folder(c.Name), nil); found || err != nil {
			return nil, owner, err
		}
	}
	l, owner, err := s.first(c.Name, w)
	if l == nil || err != nil {
		return nil, owner, err
	}
	owner, found, err := s.reader(s.folder(c.Name), w)
	if found && w != nil {
		if l.retireRecord() {
			_ = l.written.Truncate(0) // a killed holder may have left its label
		}
		w.first = l
		return nil, owner, nil
	}
	if err == nil && !found {
		err = l.sign(c.Owner)
	}
	if err != nil || found {
		l.close()
		return nil, owner, err
	}
	held.add(l)
	return l, "", nil
}

// first takes the flock of the lock's file, unless the waiter already has it. It keeps all
// newcomers out, but readers may still have the lock.
func (s *store) first(name string, w *waiter) (_ *lease, owner string, err error) {
	if w != nil && w.first != nil {
		l := w.first
		w.first = nil
		if err := l.look(); err != nil {
			l.close()
			return nil, "", err
		}
		return l, "", nil
	}
	return s.hold(name, s.path(name), w)
}

// hold opens the file at path and takes its flock. If that is taken, hold returns a nil
// lease and the holder's label.
func (s *store) hold(name, path string, w *waiter) (_ *lease, owner string, err error) {
	f, err := s.open(path)
	if err != nil {
		return nil, "", err
	}
	if w != nil {
		// Watch before trying the flock, or a release in between would be missed.
		s.waiters.add(path, w)
	}
	l := &lease{store: s, name: name, path: path, flocked: f}
	locked, err := l.lock()
	if err == nil && locked {
		l.written, err = os.OpenFile(path, os.O_RDWR|noFollow|noBlock, 0)
	}
	if err != nil || !locked {
		owner = readOwner(f)
		l.close()
		return nil, owner, err
	}
	return l, "", nil
}

// lock tries the flock on the open file, and checks that this is still the file at the
// path. While the flock is held nobody else removes the file.
func (l *lease) lock() (bool, error) {
	locked, err := tryFlock(l.flocked)
	if err != nil {
		return false, fmt.Errorf("flock %s: %w", l.path, err)
	}
	if l.info, err = l.flocked.Stat(); err != nil {
		return false, err
	}
	// Check this even if the flock is taken: if the file was already removed, the lock is
	// free, and a waiter would get no event.
	if err := l.inPlace(); err != nil {
		return false, err
	}
	l.locked = locked
	return locked, nil
}

// sign gets the lock's token, and writes the owner's label into the file.
func (l *lease) sign(owner string) (err error) {
	last, found := latestRecord(l.flocked)
	l.created = !found
	if l.token, err = l.store.nextToken(last.token, l.name, owner); err == nil {
		l.label(owner)
	}
	return err
}

// label writes the holder's record into the file.
func (l *lease) label(owner string) {
	if slot, err := (record{l.token, l.name, owner}).encode(); err == nil {
		_, _ = l.written.WriteAt(slot, 0) // the label is only information: a full disk is no error
	}
}

// readOwner returns the holder's label, or "" if there is none.
func readOwner(f *os.File) string {
	r, _ := latestRecord(f)
	return r.owner
}

// inPlace returns errRemoved if the open file is no longer the one at the path.
func (l *lease) inPlace() error {
	switch now, err := os.Lstat(l.path); {
	case err == nil && os.SameFile(l.info, now):
		return nil
	case err == nil || errors.Is(err, fs.ErrNotExist):
		return errRemoved
	default:
		return err
	}
}

// open opens the lock's file for reading. It creates the file and its directory if
// necessary.
func (s *store) open(path string) (*os.File, error) {
	for range 1000 {
		f, err := os.OpenFile(path, os.O_RDONLY|noFollow|noBlock, 0)
		if errors.Is(err, fs.ErrNotExist) {
			if err := s.create(path, nil); err != nil {
				return nil, err
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
			return nil, errors.Join(fmt.Errorf("%s is not a regular file", path), err, f.Close())
		}
		return f, nil
	}
	return nil, errRemoved
}

func (s *store) path(name string) string {
	sum := sha256.Sum256([]byte(name))
	return filepath.Join(s.dir, hex.EncodeToString(sum[:])+".lock")
}

// lease is a held lock.
type lease struct {
	store *store
	name  string
	token int64
	path  string
	info  fs.FileInfo // of the file with the flock

	created bool // the file had no record before this holder's

	mu       sync.Mutex // guards the fields below
	flocked  *os.File   // nil once closed
	locked   bool       // whether it has the flock
	written  *os.File   // open for writing while the lock is held: closing it wakes the waiters
	shared   bool       // a child process may have copies
	released bool       // the file has a release mark

	refreshed time.Time
}

// look returns errRemoved if the file with the flock is no longer at its path. The lock
// is then lost.
func (l *lease) look() error {
	l.mu.Lock()
	gone := l.flocked == nil
	l.mu.Unlock()
	if gone {
		return errRemoved
	}
	err := l.inPlace()
	if errors.Is(err, errRemoved) {
		l.close()
	}
	return err
}

// refresh gives the lock's file a new time once an hour. Systems remove files from their
// temporary directories that were not changed for days.
func (l *lease) refresh() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.written == nil || time.Since(l.refreshed) < time.Hour {
		return
	}
	l.refreshed = time.Now()
	first := make([]byte, 1)
	if _, err := l.written.ReadAt(first, 0); err == nil {
		_, _ = l.written.WriteAt(first, 0) // the same byte
	}
}

// close releases the lease: it removes the file if it has the flock, frees the flock, and
// wakes the waiters. It may be called again. A file that cannot be removed does no harm,
// since it is free.
func (l *lease) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flocked == nil {
		return
	}
	remove := l.locked && l.inPlace() == nil // otherwise the file at the path belongs to another lock
	remove = remove && l.retireRecord()
	if remove && removesOpen {
		_ = os.Remove(l.path)
	}
	_ = unFlock(l.flocked) // closing alone does not free it while a child has a copy
	_ = l.flocked.Close()
	l.flocked = nil
	if l.written != nil {
		_ = l.written.Close()
		if l.shared {
			// The child's copy keeps the file open. Only closing this new one wakes the
			// waiters.
			if f, err := os.OpenFile(l.path, os.O_WRONLY|noFollow|noBlock, 0); err == nil {
				_ = f.Close()
			}
		}
	}
	if remove && !removesOpen {
		_ = os.Remove(l.path) // fails if another process has it open by now
	}
	if folder := filepath.Dir(l.path); folder != l.store.dir {
		_ = os.Remove(folder) // fails while there are other readers
	}
	held.remove(l)
}

// share returns the open files that carry the lock, for a child process.
func (l *lease) share() []*os.File {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.flocked == nil {
		return nil
	}
	l.shared = true
	return []*os.File{l.flocked, l.written}
}
