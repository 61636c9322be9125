// Package conformance tests that a store which you wrote keeps the same rules as the
// built-in ones. It runs its checks against a real server, with several clients and
// processes, and with network faults. A failure names the broken rule, and for common mistakes
// what the store must do.
//
//	func TestConformance(t *testing.T) {
//		conformance.Run(t, conformance.Subject{Start: startServer})
//	}
//
// startServer starts your server, and returns a [Server] with its URL and functions to
// pause, kill and restart it. Start the server only there, never before [Run]: the suite
// runs the test binary again for each child process. The [guide] has the steps.
//
// # Skipped and retried checks
//
// Checks that do not fit the store's Guarantees are skipped. For example, a store whose
// locks do not expire skips the checks of expiry. Each skipped check is reported with its
// reason.
//
// A check that needs a function which your Server lacks fails. To skip it instead, name the
// missing ability in Subject.Without: see [Abilities].
//
// The check client-clock runs clients whose clock is wrong and stands still, in child processes.
// It is reported as not run if the client then gives no answer.
//
// A check is retried only if it failed on timing while the test process measurably stalled,
// and the log then says so. Any other failure, such as two holders, is final.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/internals/writing.md
package conformance

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// Subject describes the backend to test.
type Subject struct {
	// Start starts the store. It is called once, on the goroutine of Run, and never in a
	// child process.
	Start func(ctx context.Context) (*Server, error)

	// Open opens a client that shares only the store with other clients; nil means
	// lock.Open. It is also called in child processes, so it must use nothing but its
	// arguments.
	Open func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error)

	// WithAddr returns the URL with the address of a proxy; if it is nil, the suite
	// replaces the URL's only host. ServerAddr returns the address that the proxy dials;
	// if it is nil, the proxy dials that host.
	WithAddr   func(url, addr string) (string, error)
	ServerAddr func(url string) (string, error)

	// SmallestPool returns the URL of a client with the smallest connection pool that the
	// backend allows.
	SmallestPool func(url string) string

	// InProcess is true if the store lives in this process and ends with it. Then there are
	// no child processes, no network and no server to stop.
	InProcess bool

	// Without names the abilities that this store or its test lacks: see [Abilities].
	Without []string

	// Maintenance adds the checks of DNS outages, of host names that move or have a silent
	// address, of a server that accepts no new connections, and of the errors in an outage.
	// Their clients run in child processes, and get a host name in place of the proxy's address:
	// they must resolve it with net.DefaultResolver, and a server with TLS needs a certificate
	// for *.interlock.test.
	Maintenance bool

	// Long runs the loops at their full length, and adds the slow checks, as INTERLOCK_LONG=1 does.
	Long bool

	seam seam // lets the suite's own tests break rules of the engine
}

// Server is a started store. The suite calls the functions to do things to it; a nil
// function means that this is not possible.
type Server struct {
	URL     string // for Subject.Open
	Stop    func() error
	Pause   func() error // the server stays alive but does not answer
	Resume  func() error
	Kill    func() error                                 // like a crash
	Restart func() error                                 // after Kill, on the same address
	Steal   func(ctx context.Context, name string) error // deletes the lock's own entry, as an administrator could

	// Login creates a user with the permissions that locks need.
	Login func(ctx context.Context, user, password string) error

	// Residue lists what a lock has left at the store, except for data that is documented
	// to stay, such as a counter of tokens.
	Residue func(ctx context.Context, name string) ([]string, error)
}

// TestingT is the part of [testing.T] that Run uses.
type TestingT[T any] interface {
	Helper()
	Name() string
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Run(name string, f func(T)) bool
	Parallel()
}

// Run runs the suite as subtests of t. In a child process of the suite it carries out the
// suite's orders, and ends the process.
func Run[T TestingT[T]](t T, s Subject) {
	t.Helper()
	childOf(t, s)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	r, err := newRunner(s, runOptions{Args: []string{"-test.run=" + pattern(t.Name()), "-test.count=1", "-test.timeout=10m"}})
	if err != nil {
		t.Errorf("%v", err)
		return
	}
	if err := r.start(ctx); err != nil {
		t.Errorf("%v", err)
		return
	}
	defer func() {
		if err := r.stop(); err != nil {
			t.Errorf("%v", err)
		}
	}()
	for _, p := range []phase{together, alone, disturbing} {
		t.Run(p.String(), func(t T) { runPhase(ctx, t, r, p) })
	}
	for _, o := range r.result.Outcomes {
		if o.Skipped != "" {
			t.Logf("not run: %s: %s", o.Check.Name, o.Skipped)
		}
	}
	t.Logf("%v", &r.result)
}

// runPhase runs the checks of one phase that t's filter selects. A check of the first
// phase starts before its subtest calls Parallel: these checks hardly use a processor, so
// the suite and not go test limits how many run at once.
func runPhase[T TestingT[T]](ctx context.Context, t T, r *runner, p phase) {
	for _, c := range checks {
		if c.phase != p {
			continue
		}
		if reason := r.skip(c); reason != "" {
			r.record(outcome{Check: c, Skipped: reason})
			continue
		}
		t.Run(c.Name, func(t T) {
			done := make(chan outcome, 1)
			go func() { done <- r.perform(ctx, c) }()
			if p == together {
				t.Parallel()
			}
			o := <-done
			r.record(o)
			t.Logf("took %v", o.Took.Round(time.Millisecond)) // go test's own time is wrong, since the check began earlier
			for _, line := range o.Log {
				t.Logf("%s", line)
			}
			if o.Err != nil {
				t.Errorf("%v", o.failure())
			}
		})
	}
}

// pattern returns the -test.run that selects only the test of that name.
func pattern(name string) string {
	parts := strings.Split(name, "/")
	for i, p := range parts {
		parts[i] = "^" + p + "$"
	}
	return strings.Join(parts, "/")
}

func longByEnvironment() bool { return os.Getenv("INTERLOCK_LONG") == "1" }
