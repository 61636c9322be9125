package conformance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/child"
)

// runOptions has the settings of a runner.
type runOptions struct {
	// Only names the checks to run; if it is empty, all run.
	Only []string

	// Args are the arguments for child processes: with them this program must call
	// childOf with the same Subject. If Args is nil there are no child processes.
	Args []string

	// Done is called after each check, possibly concurrently.
	Done func(outcome)
}

// outcome is the result of one check.
type outcome struct {
	Check   check
	Err     error  // why it failed
	Skipped string // why it was not run
	Took    time.Duration
	Log     []string
}

// result is the result of a run.
type result struct {
	Outcomes []outcome
}

// String returns the numbers of passed, failed and skipped checks.
func (r *result) String() string {
	var passed, failed, skipped int
	for _, o := range r.Outcomes {
		switch {
		case o.Skipped != "":
			skipped++
		case o.Err != nil:
			failed++
		default:
			passed++
		}
	}
	return fmt.Sprintf("%d checks passed, %d failed, %d not run", passed, failed, skipped)
}

// runner runs checks against one server.
type runner struct {
	subject Subject
	options runOptions
	server  *Server
	promise lock.Guarantees
	silent  bool          // the store is no driver.Inspector
	wrapped bool          // the Locker is a wrapper that does not lead to the store
	slots   chan struct{} // for the checks that run together
	prefix  string        // of all lock names of this run
	serial  atomic.Int64  // of the last name
	stalls  stallMeter

	mu     sync.Mutex
	result result
}

// atOnce is how many checks run together. They spend most of their time waiting.
const atOnce = 8

func newRunner(s Subject, o runOptions) (*runner, error) {
	if s.Start == nil {
		return nil, errors.New("conformance: Subject.Start is nil")
	}
	if s.Open == nil {
		s.Open = lock.Open
	}
	s.seam.fill()
	s.Long = s.Long || longByEnvironment()
	for _, w := range s.Without {
		if !slices.Contains(Abilities(), w) {
			return nil, fmt.Errorf("conformance: Subject.Without has %q (it may have %s)", w, strings.Join(Abilities(), ", "))
		}
	}
	for _, name := range o.Only {
		if !slices.ContainsFunc(checks, func(c check) bool { return c.Name == name }) {
			return nil, fmt.Errorf("conformance: no check is called %q", name)
		}
	}
	return &runner{subject: s, options: o, slots: make(chan struct{}, atOnce), prefix: "conformance/" + randomText(6)}, nil
}

func (r *runner) start(ctx context.Context) error {
	server, err := r.subject.Start(ctx)
	if err != nil {
		return fmt.Errorf("conformance: starting the store: %w", err)
	}
	r.server = server
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	l, err := r.subject.Open(ctx, server.URL)
	if err != nil {
		return errors.Join(fmt.Errorf("conformance: opening the store: %w", err), r.stop())
	}
	r.promise = l.Guarantees()
	_, err = lock.Inspect(ctx, l, r.prefix)
	r.silent = errors.Is(err, lock.ErrUnsupported)
	r.wrapped = hidesStore(l)
	r.stalls.start()
	if err := l.Close(); err != nil {
		return errors.Join(fmt.Errorf("conformance: closing the first client: %w", err), r.stop())
	}
	return nil
}

// hidesStore reports whether the innermost Locker that l leads to is not one of package lock.
func hidesStore(l lock.Locker) bool {
	for {
		wrapper, ok := l.(interface{ Unwrap() lock.Locker })
		if !ok {
			break
		}
		l = wrapper.Unwrap()
	}
	t := reflect.TypeOf(l)
	return t.Kind() != reflect.Pointer || t.Elem().PkgPath() != reflect.TypeFor[lock.Handle]().PkgPath()
}

func (r *runner) stop() error {
	if r.stalls.quit != nil {
		r.stalls.stop()
	}
	if r.server.Stop == nil {
		return nil
	}
	if err := r.server.Stop(); err != nil {
		return fmt.Errorf("conformance: stopping the store: %w", err)
	}
	return nil
}

func (r *runner) record(o outcome) {
	r.mu.Lock()
	r.result.Outcomes = append(r.result.Outcomes, o)
	r.mu.Unlock()
	if r.options.Done != nil {
		r.options.Done(o)
	}
}

// without returns why an ability is excused, or "" if it must be there.
func (r *runner) without(ability string) string {
	if slices.Contains(r.subject.Without, ability) {
		return "Subject.Without has " + ability
	}
	switch ability {
	case needInspect:
		if r.silent {
			return "the store is no driver.Inspector"
		}
	case needUnwrap:
		if r.wrapped {
			return "the Locker is a wrapper without a method Unwrap"
		}
	case needMaintenance:
		if !r.subject.Maintenance {
			return "Subject.Maintenance is not set"
		}
	case needLong:
		if !r.subject.Long {
			return "it is slow, and Subject.Long is not set"
		}
	case needHostName:
		if runtime.GOOS != "linux" {
			return "needs several loopback addresses, as Linux has"
		}
	case needPause, needRestart, needNetwork, needChildren, needPool, needLogin:
		if r.subject.InProcess {
			return "needs " + ability + ", and the store lives in this process"
		}
	}
	if ability == needChildren && !child.CanStop {
		return "needs to stop and continue processes, which " + runtime.GOOS + " cannot"
	}
	return ""
}

// skip returns why a check is not run, or "".
func (r *runner) skip(c check) string {
	for _, n := range c.needs {
		if reason := r.without(n); reason != "" {
			return reason
		}
	}
	if c.not != nil {
		return c.not(r.promise)
	}
	return ""
}

// missing returns an error if an ability is not there.
func (r *runner) missing(ability string) error {
	var there bool
	switch ability {
	case needSteal:
		there = r.server.Steal != nil
	case needResidue:
		there = r.server.Residue != nil
	case needPause:
		there = r.server.Pause != nil && r.server.Resume != nil
	case needRestart:
		there = r.server.Kill != nil && r.server.Restart != nil
	case needLogin:
		there = r.server.Login != nil
	case needPool:
		there = r.subject.SmallestPool != nil
	case needChildren:
		there = r.options.Args != nil
	default:
		there = true
	}
	if there {
		return nil
	}
	return fmt.Errorf("the check needs %s, %w", ability, errMissingAbility)
}

var errMissingAbility = errors.New("which the Subject does not have: give it, or name it in Subject.Without")

// perform runs one check within its time limit. It tries again only if nothing but timing
// assertions failed, during a measured stall.
func (r *runner) perform(ctx context.Context, c check) outcome {
	if c.phase == together {
		r.slots <- struct{}{}
		defer func() { <-r.slots }()
	}
	for _, n := range c.needs {
		if err := r.missing(n); err != nil {
			return outcome{Check: c, Err: err}
		}
	}
	bound := c.bound
	if bound == 0 {
		bound = defaultBound
	}
	if least := r.promise.MinTTL; least > usualMinTTL { // many checks wait for several TTLs
		times := int64((least + usualMinTTL - 1) / usualMinTTL)
		bound *= time.Duration(times)
	}
	if r.subject.Long {
		bound *= 10
	}
	o := outcome{Check: c}
	began := time.Now()
	for range 4 {
		start := time.Now()
		ctx, cancel := context.WithTimeout(ctx, bound)
		t := &tester{runner: r, check: c, ctx: ctx}
		o.Err = r.attempt(t, bound)
		cancel()
		o.Log = append(o.Log, t.lines()...)
		if !r.stalls.excuses(o.Err, start) {
			break
		}
		o.Log = append(o.Log, fmt.Sprintf("timing assertion retried after a stall of %v: %v", r.stalls.since(start).Round(time.Millisecond), o.Err))
	}
	o.Took = time.Since(began)
	if reason, ok := errors.AsType[notRunError](o.Err); ok {
		o.Err, o.Skipped = nil, string(reason)
	}
	return o
}

// notRunError ends a check that finds only while it runs that it cannot judge this store.
type notRunError string

func (e notRunError) Error() string { return string(e) }

// attempt runs a check until it ends or ctx does.
func (r *runner) attempt(t *tester, bound time.Duration) error {
	done := make(chan error, 1)
	go func() { done <- t.perform() }()
	select {
	case err := <-done:
		return err
	case <-t.ctx.Done():
	}
	// A check that obeys ctx ends now, with a more precise error.
	select {
	case err := <-done:
		return err
	case <-time.After(2 * time.Second):
		return fmt.Errorf("waited %v for %s\n%s", bound, t.doing(), goroutines())
	}
}

// perform calls the check and then cleans up after it.
func (t *tester) perform() (err error) {
	defer func() {
		if cerr := t.cleanUp(); cerr != nil {
			err = errors.Join(err, cerr)
		}
	}()
	defer func() {
		switch p := recover().(type) {
		case nil:
		case abort:
			err = p.err
		default:
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	return t.check.run(t.ctx, t)
}

// goroutines returns the stacks of the goroutines that use locks.
func goroutines() string {
	buf := make([]byte, 1<<20)
	var kept []string
	for g := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(g, "interlock-go/lock") && !strings.Contains(g, "conformance.goroutines") && !strings.Contains(g, "stallMeter") {
			kept = append(kept, g)
		}
	}
	const most = 6 << 10
	s := strings.Join(kept, "\n\n")
	if len(s) > most {
		s = s[:most] + "\n…"
	}
	return s
}

// program returns this program's path, for child processes.
func program() (string, error) {
	p, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("finding this program for a child process: %w", err)
	}
	return p, nil
}
