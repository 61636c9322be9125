//go:build linux

package operations

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/interlock-go/lock"
)

// asApplication labels the goroutines that f starts, and all that those start.
func asApplication(f func()) {
	done := make(chan struct{})
	go pprof.Do(context.Background(), pprof.Labels("of", "application"), func(context.Context) {
		defer close(done)
		f()
	})
	<-done
}

// checkNoEntries asserts that a new Locker finds no holder and no waiter.
func (c *Cell) checkNoEntries() {
	l := c.open("inspector", c.Store.URL)
	defer c.closeLockers()
	var left error
	if !eventually(c.freeTimeout(), func() bool {
		asApplication(func() { left = findEntry(c.Bounded(), l, append(c.grantedNames(), oneShotLock)) })
		return left == nil
	}) {
		c.problem("left at the store %v after Close: %v", c.freeTimeout(), left)
	}
}

// findEntry returns an error for a name that is not free.
func findEntry(ctx context.Context, l lock.Locker, names []string) error {
	var inspecting errgroup.Group
	inspecting.SetLimit(1 + parallelCalls*len(names)/manyLocks)
	for _, name := range names {
		inspecting.Go(func() error {
			entries, err := lock.Inspect(ctx, l, name)
			if errors.Is(err, lock.ErrRefused) || errors.Is(err, lock.ErrUnsupported) { // minimal rights may not allow it
				err = lock.TryDo(ctx, l, name, func(context.Context, *lock.Handle) error { return nil })
			}
			if len(entries) > 0 {
				return fmt.Errorf("%q has %+v", name, entries)
			}
			return err
		})
	}
	return inspecting.Wait()
}

// libraryFrame matches a function of this repository, with a submatch if it belongs to the tests.
// It finds the goroutines of timers, which inherit no label.
var libraryFrame = regexp.MustCompile(`\tgithub\.com/interlock-go/lock(?:\.|/(test/|internal/testrig/|internal/harness/|conformance/)?)`)

func (c *Cell) checkNoGoroutines() {
	var left []string
	if !eventually(recoveryTimeout, func() bool {
		var profile strings.Builder
		c.Must(pprof.Lookup("goroutine").WriteTo(&profile, 1))
		left = slices.DeleteFunc(strings.Split(profile.String(), "\n\n"), func(stack string) bool {
			inLibrary := slices.ContainsFunc(libraryFrame.FindAllStringSubmatch(stack, -1), func(m []string) bool { return m[1] == "" })
			return !inLibrary && !strings.Contains(stack, `"of":"application"`)
		})
		return len(left) == 0
	}) {
		c.problem("goroutines are left after Close:\n%s", strings.Join(left, "\n\n"))
	}
}

// socket is a TCP connection of this process.
type socket struct{ inode, peer string }

func (s socket) String() string { return "to " + s.peer }

// openSockets returns the IPv4 connections of this process.
func openSockets(c *Cell) (open []socket) {
	descriptors, err := filepath.Glob("/proc/self/fd/*")
	c.Must(err)
	ours := make(map[string]bool)
	for _, descriptor := range descriptors {
		target, _ := os.Readlink(descriptor) // it may have been closed meanwhile
		ours[target] = true
	}
	table, err := os.ReadFile("/proc/self/net/tcp")
	c.Must(err)
	for line := range strings.Lines(string(table)) {
		const remote, inode = 2, 9
		var ip [4]byte
		var port int
		if f := strings.Fields(line); len(f) > inode && ours["socket:["+f[inode]+"]"] {
			if _, err := fmt.Sscanf(f[remote], "%2x%2x%2x%2x:%x", &ip[3], &ip[2], &ip[1], &ip[0], &port); err == nil && port != 0 {
				open = append(open, socket{f[inode], fmt.Sprintf("%d.%d.%d.%d:%d", ip[0], ip[1], ip[2], ip[3], port)})
			}
		}
	}
	return open
}

// socketsOpenedBy returns the connections that were opened while step ran, and are still open.
func socketsOpenedBy(c *Cell, step func()) []socket {
	before := openSockets(c)
	step()
	return slices.DeleteFunc(openSockets(c), func(s socket) bool { return slices.Contains(before, s) })
}

// checkSocketsClosed asserts that the application has closed these connections, while the servers run.
func (c *Cell) checkSocketsClosed(opened []socket) {
	if c.action.Routed { // leave out the proxies' own connections, some of which carry replication
		opened = slices.DeleteFunc(opened, func(s socket) bool {
			return !slices.ContainsFunc(c.routes, func(r *route) bool { return strings.HasSuffix(s.peer, ":"+r.port) })
		})
	}
	c.checkNoSocket("after Close", func(s socket) bool { return slices.Contains(opened, s) })
}

// checkAllSocketsClosed covers the connections that were opened during the action, which cannot be
// told from the administrator's until those are closed too.
func (c *Cell) checkAllSocketsClosed() {
	if !c.Failed() && !c.Skipped() {
		c.checkNoSocket("at the end, by a Locker or by the action", func(socket) bool { return true })
	}
}

func (c *Cell) checkNoSocket(when string, counts func(socket) bool) {
	var left []socket
	if !eventually(recoveryTimeout, func() bool {
		left = slices.DeleteFunc(openSockets(c), func(s socket) bool { return !counts(s) })
		return len(left) == 0
	}) {
		c.problem("connections are left open %s: %v", when, left)
	}
}
