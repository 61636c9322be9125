package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func newTestStore(t *testing.T, dir string) *store {
	t.Helper()
	s, err := newStore(t.Context(), Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return s
}

// within fails the test if nothing comes through c in d.
func within[T any](t *testing.T, d time.Duration, what string, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(d):
		t.Fatalf("no %s within %v", what, d)
		panic("unreachable")
	}
}

func TestExcludes(t *testing.T) {
	dir := t.TempDir()
	one, two := newTestStore(t, dir), newTestStore(t, dir)
	g := expect.Take(t, one, "a")
	for _, b := range []*store{one, two} {
		c := expect.NewClaim(b, "a")
		if err := c.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || c.Holder != "test:1" {
			t.Errorf("second take: %v, want ErrHeld and the owner's label", err)
		}
	}
	expect.Take(t, two, "b")
	expect.Free(t, g)
	again := expect.Take(t, two, "a")
	if again.Token <= g.Token {
		t.Errorf("token %d after %d", again.Token, g.Token)
	}
	if err := g.Free(t.Context()); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("second release: %v, want ErrLost", err)
	}
	if err := again.Renew(t.Context()); err != nil {
		t.Errorf("the next holder's renewal: %v", err)
	}
}

func TestTakeAgainIsTheSameGrant(t *testing.T) {
	s := newTestStore(t, t.TempDir())
	c := expect.Take(t, s, "a")
	token := c.Token
	if err := c.Take(t.Context()); err != nil || c.Token != token {
		t.Errorf("taken again: %v, token %d, want %d", err, c.Token, token)
	}
	expect.Free(t, c)
	expect.Take(t, s, "a")
}

func TestFileNameAndMode(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "made", "here")
	b := newTestStore(t, dir)
	expect.Take(t, b, "sku:42")
	// printf sku:42 | sha256sum
	info, err := os.Stat(filepath.Join(dir, "a393fcf856bca39befd8c0841a20b6b6f0b8738de07acb295784c0d82a97ebb1.lock"))
	if err != nil {
		t.Fatal(err)
	}
	dirInfo, err := os.Stat(dir)
	if err != nil {
		t.Fatal(err)
	}
	if runtime.GOOS != "windows" && (info.Mode().Perm() != 0o600 || dirInfo.Mode().Perm() != 0o700) {
		t.Errorf("modes are %v and, of the directory, %v", info.Mode(), dirInfo.Mode())
	}
}

func needRemovalOfOpenFiles(t *testing.T) {
	t.Helper()
	if !removesOpen {
		t.Skip("an open file cannot be removed on " + runtime.GOOS)
	}
}

func TestRemovedFileIsALoss(t *testing.T) {
	needRemovalOfOpenFiles(t)
	b := newTestStore(t, t.TempDir())
	for _, how := range []string{"removed", "replaced"} {
		t.Run(how, func(t *testing.T) {
			g := expect.Take(t, b, how)
			if err := g.Renew(t.Context()); err != nil {
				t.Fatalf("renewal: %v", err)
			}
			if err := os.Remove(b.path(how)); err != nil {
				t.Fatal(err)
			}
			var rival *expect.Claim
			if how == "replaced" {
				rival = expect.Take(t, b, how)
				if rival.Token <= g.Token {
					t.Errorf("token %d after %d", rival.Token, g.Token)
				}
			}
			if err := g.Renew(t.Context()); !errors.Is(err, driver.ErrTaken) {
				t.Errorf("renewal: %v, want ErrLost", err)
			}
			if err := g.Free(t.Context()); !errors.Is(err, driver.ErrTaken) {
				t.Errorf("release: %v, want ErrLost", err)
			}
			if how == "replaced" {
				if err := rival.Renew(t.Context()); err != nil {
					t.Errorf("the rival's renewal: %v", err)
				}
			}
		})
	}
}

// A flock on a file that was removed between open and flock does not count as the lock.
func TestFlockOfARemovedFileIsNotTaken(t *testing.T) {
	needRemovalOfOpenFiles(t)
	b := newTestStore(t, t.TempDir())
	path := b.path("a")
	for _, replaced := range []bool{false, true} {
		f, err := b.open(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if replaced {
			expect.Take(t, b, "a")
		}
		l := &claimState{store: b, name: "a", path: path, flocked: f}
		if _, err := l.lock(); !errors.Is(err, errRemoved) {
			t.Errorf("replaced %v: %v, want errRemoved", replaced, err)
		}
		l.close()
	}
}

func TestDirectoryRemovedWhileOpen(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "locks")
	b := newTestStore(t, dir)
	expect.Free(t, expect.Take(t, b, "a"))
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	expect.Take(t, b, "a")
}

func TestSymbolicLinkIsRefused(t *testing.T) {
	if noFollow == 0 {
		t.Skip("no O_NOFOLLOW on " + runtime.GOOS)
	}
	b := newTestStore(t, t.TempDir())
	target := filepath.Join(t.TempDir(), "precious")
	if err := os.WriteFile(target, []byte("keep"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, b.path("a")); err != nil {
		t.Fatal(err)
	}
	if err := expect.NewClaim(b, "a").Take(t.Context()); err == nil {
		t.Error("a lock on a symbolic link was granted")
	}
}

func TestCorruptCounterIsAnErrorAndFreesTheLock(t *testing.T) {
	b := newTestStore(t, t.TempDir())
	if err := os.WriteFile(b.counter(0), []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second would be told that it is held if the first kept the flock
		c := expect.NewClaim(b, "a")
		err := c.Take(t.Context())
		if !errors.Is(err, errCorrupt) || c.State != driver.Gone {
			t.Fatalf("take: %v, state %d, want errCorrupt and nothing left", err, c.State)
		}
		if !strings.Contains(err.Error(), b.counter(0)) {
			t.Errorf("%v does not name the file", err)
		}
	}
}

// files returns the files in the directory of b.
func files(t *testing.T, b *store) []string {
	t.Helper()
	entries, err := os.ReadDir(b.dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// A program that locks each order by its number does not fill the disk, and the
// tokens of a name grow though its file was removed and the clock went back.
func TestReleasedLocksLeaveNothing(t *testing.T) {
	b := newTestStore(t, t.TempDir())
	at := time.Now()
	b.now = func() time.Time { return at }
	last := map[string]int64{}
	for round := range 3 {
		for i := range 50 {
			name := fmt.Sprint("order:", i)
			g := expect.Take(t, b, name)
			if g.Token <= last[name] {
				t.Fatalf("round %d: token %d of %s after %d", round, g.Token, name, last[name])
			}
			last[name] = g.Token
			expect.Free(t, g)
		}
		at = at.Add(-time.Hour)
	}
	if got := files(t, b); len(got) != 1 || got[0] != "interlock-0.tokens" {
		t.Errorf("the directory has %q, want one counter", got)
	}
}

// Each release removes the file, and each grant makes it anew, while others have
// the old one open.
func TestExclusionWhileFilesComeAndGo(t *testing.T) {
	expect.Slow(t)
	dir := t.TempDir()
	var holders atomic.Int32
	var last lock.Token // whoever holds may touch it
	var wg sync.WaitGroup
	for range 8 {
		l, err := New(t.Context(), Options{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		wg.Go(func() {
			for range 100 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				h, err := l.Acquire(ctx, "a")
				cancel()
				if err != nil {
					t.Error(err)
					return
				}
				if n := holders.Add(1); n != 1 {
					t.Errorf("%d holders", n)
				}
				if token, _ := h.Token(); token <= last {
					t.Errorf("token %d after %d", token, last)
				} else {
					last = token
				}
				holders.Add(-1)
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// A process that was stopped while it wrote a token does not block others.
func TestCounterInUseStopsNobody(t *testing.T) {
	b := newTestStore(t, t.TempDir())
	var last int64
	for range 3 {
		stopped, err := b.freeCounter()
		if err != nil {
			t.Fatal(err)
		}
		defer stopped.Close()
		g := expect.Take(t, b, "a")
		if g.Token <= last {
			t.Errorf("token %d after %d", g.Token, last)
		}
		last = g.Token
		expect.Free(t, g)
	}
}

func TestSweep(t *testing.T) {
	b := newTestStore(t, t.TempDir())
	g := expect.Take(t, b, "held for long")
	expect.Free(t, expect.Take(t, b, "a"))
	var old, kept []string
	for _, name := range []string{filepath.Base(b.path("killed")), "interlock-123.new"} {
		old = append(old, filepath.Join(b.dir, name))
	}
	for _, name := range []string{"theirs.lock", "new", "interlock.new", "README"} { // files that are not ours
		kept = append(kept, filepath.Join(b.dir, name))
	}
	for _, path := range append(slices.Clone(old), kept...) {
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	kept = append(kept, b.path("held for long"), b.counter(0))
	long := time.Now().Add(-48 * time.Hour)
	for _, path := range append(slices.Clone(old), kept...) {
		if err := os.Chtimes(path, long, long); err != nil {
			t.Fatal(err)
		}
	}
	young := b.path("killed just now")
	if err := os.WriteFile(young, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	newTestStore(t, b.dir)
	for _, path := range old {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is still there (%v)", path, err)
		}
	}
	for _, path := range append(kept, young) {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
	if err := g.Renew(t.Context()); err != nil {
		t.Errorf("the lock that was held for long: %v", err)
	}
	if info, err := os.Stat(b.path("held for long")); err != nil || time.Since(info.ModTime()) > time.Hour {
		t.Errorf("others may take the file of a held lock for an old one, and remove it: %v, %v", info, err)
	}
}

// mustWait returns a claim that waits for a held lock.
func mustWait(t *testing.T, s *store, name string) *expect.Claim {
	t.Helper()
	c := expect.NewClaim(s, name)
	c.Queue = true
	mustStillWait(t, c)
	return c
}

func mustStillWait(t *testing.T, c *expect.Claim) {
	t.Helper()
	if err := c.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || c.State != driver.Queued || c.Again <= 0 {
		t.Fatalf("take %q: %v, state %d, again after %v; want ErrHeld, a place among the waiters and a time", c.Name, err, c.State, c.Again)
	}
}

// told is closed when the claim's Wait has returned.
func told(t *testing.T, s *store, c *expect.Claim) <-chan struct{} {
	done := make(chan struct{})
	go func() { s.Wait(t.Context(), &c.Claim); close(done) }()
	return done
}

const waitsAreTold = runtime.GOOS == "linux"

func TestWaiterWithoutInotifyPolls(t *testing.T) {
	b := newTestStore(t, t.TempDir())
	expect.Take(t, b, "a")
	if err := b.waiters.close(); err != nil {
		t.Fatal(err)
	}
	w := mustWait(t, b, "a")
	if w.Again != pollInterval {
		t.Errorf("again after %v, want %v", w.Again, pollInterval)
	}
	expect.Free(t, w)
}

func TestDirectoryMustBeAbsolute(t *testing.T) {
	_, err := newStore(t.Context(), Options{Dir: "locks"})
	if !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("%v, want ErrInvalid", err)
	}
}

func TestNoContext(t *testing.T) {
	var none context.Context
	if _, err := New(none, Options{Dir: t.TempDir()}); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("%v, want ErrInvalid", err)
	}
}

func TestDirectoryThatIsAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := newStore(t.Context(), Options{Dir: path}); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("%v, want ErrInvalid", err)
	}
}

func TestURL(t *testing.T) {
	dir := filepath.ToSlash(t.TempDir())
	good := []struct{ url, dir string }{
		{"file://" + rooted(dir), dir},
		{"file://" + rooted(dir) + "/a%20b/", dir + "/a b"},
	}
	for _, test := range good {
		b, err := expect.Open(t.Context(), test.url)
		if err != nil {
			t.Errorf("%s: %v", test.url, err)
			continue
		}
		if got := b.(*store).dir; got != filepath.FromSlash(test.dir) {
			t.Errorf("%s: directory %s, want %s", test.url, got, test.dir)
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	}
	bad := []struct{ url, says string }{
		{"file://locks", "three slashes"},
		{"file://var/lib/locks", "three slashes"},
		{"file://me@h/locks", "user"},
		{"file://" + rooted(dir) + "?tll=5s", "tll"},
		{"file://" + rooted(dir) + "?network=allow", "network"},
		{"file://" + rooted(dir) + "/a%00b", "zero byte"},
	}
	for _, test := range bad {
		_, err := expect.Open(t.Context(), test.url)
		if !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("%s: %v; want ErrInvalid that says %q", test.url, err, test.says)
		}
	}
}

// rooted puts the slash before a Windows path that a URL needs.
func rooted(path string) string { return "/" + strings.TrimPrefix(path, "/") }

func TestDefaultDirectory_Root_IgnoresTheEnvironment(t *testing.T) {
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		t.Skip("needs root on Linux")
	}
	t.Setenv("XDG_STATE_HOME", "/state")
	if got, err := defaultDir(); got != "/var/lib/interlock" {
		t.Errorf("got %q, %v; want /var/lib/interlock", got, err)
	}
}

// A function of Do may end after Close has given up, in a process that goes on.
func TestLateWorkFreesItsLock(t *testing.T) {
	expect.Slow(t)
	url := "file://" + rooted(filepath.ToSlash(t.TempDir()))
	l, err := lock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	started, end, did := make(chan bool), make(chan bool), make(chan error)
	go func() {
		did <- lock.Do(expect.Context(t), l, "n", func(context.Context, *lock.Handle) error { close(started); <-end; return nil })
	}()
	<-started
	_ = l.Close() // gives up after 5 s
	close(end)
	<-did
	if l, err = lock.Open(t.Context(), url); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if _, err = l.Acquire(ctx, "n"); err != nil {
		t.Error(err)
	}
}
