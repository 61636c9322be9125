package conformance_test

import (
	"context"
	"errors"
	"go/build"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/memory"
)

// TestConformance runs the whole suite on the store that the mutants break.
func TestConformance(t *testing.T) {
	expect.Slow(t)
	conformance.Run(t, broken(""))
}

// TestConformance_Maintenance runs the checks that TestConformance leaves out, since its client
// dials for each request. All pass without the mutants' flaws.
func TestConformance_Maintenance(t *testing.T) {
	expect.Slow(t)
	only := []string{"dns-outage", "moved-name", "moved-name-leaves-running-server", "silent-address", "no-new-connections", "outage-is-not-refusal"}
	res, err := conformance.Verify(t.Context(), maintained(""), conformance.Options{Only: only, Args: childArgs("TestChild")})
	if err != nil {
		t.Fatal(err)
	}
	if err := res.Err(); err != nil {
		t.Error(err)
	}
	t.Log(res)
}

func TestRun_ServerWithOnlyAURL_Passes_Long(t *testing.T) {
	expect.Slow(t)
	conformance.Run(t, conformance.Subject{
		Start: func(ctx context.Context) (*conformance.Server, error) {
			server, err := broken("").Start(ctx)
			if err != nil {
				return nil, err
			}
			return &conformance.Server{URL: server.URL, Stop: server.Stop}, nil
		},
		Without: []string{"Steal", "Residue", "Pause", "Restart", "Login", "SmallestPool"},
	})
}

// TestChecksAreNamed: each check has a name of its own, and its rule is a sentence.
func TestChecksAreNamed(t *testing.T) {
	names := make(map[string]bool)
	sentence := regexp.MustCompile(`^[A-Z].*[^.]\.$`)
	for _, c := range conformance.Checks() {
		if !sentence.MatchString(c.Rule) {
			t.Errorf("the rule of %s is no sentence: %q", c.Name, c.Rule)
		}
		if names[c.Name] {
			t.Errorf("two checks are called %s", c.Name)
		}
		names[c.Name] = true
	}
	for _, name := range conformance.ChecksWithRemedy() {
		if !names[name] {
			t.Errorf("%s has a remedy, but is no check or has two", name)
		}
		delete(names, name)
	}
}

func TestFailure_NamesTheRuleAndTheRemedy(t *testing.T) {
	expect.Slow(t)
	t.Parallel()
	for _, c := range []struct{ flaw, check, remedy string }{
		{"does not tell the owner", "owner-is-shown", "name Owner in Subject.Without"},
		{"takes every release for a loss", "token-base", "entry was gone or replaced"},
		{"has more slack than TTL", "owner-is-shown", "Traits.Slack"},
	} {
		res, err := conformance.Verify(t.Context(), broken(c.flaw), conformance.Options{Only: []string{c.check}})
		expect.OK(t, err)
		want := regexp.MustCompile(`\nthe rule: .+\nwhat to check: .*` + c.remedy)
		if err := res.Err(); err == nil || !want.MatchString(err.Error()) {
			t.Errorf("a store that %s: got %v, want a match of %v", c.flaw, err, want)
		}
	}
}

// A correct client may need its timers, or crash in a synctest bubble.
func TestClientClock_ClientCannotRunWithAStoppedClock_IsNotRun(t *testing.T) {
	for child, reason := range map[string]string{"TestCrashingChild": "fatal error", "TestAloneChild": "only conformance.Run"} {
		res, err := conformance.Verify(t.Context(), broken(""), conformance.Options{Only: []string{"client-clock"}, Args: childArgs(child)})
		expect.OK(t, err)
		if o := res.Outcomes[0]; o.Err != nil || !strings.Contains(o.Skipped, reason) {
			t.Errorf("with %s the error is %v, and the reason for not running %q; want only a reason with %q", child, o.Err, o.Skipped, reason)
		}
	}
}

// TestCrashingChild is a child whose client shares a channel with a goroutine outside the bubble.
func TestCrashingChild(t *testing.T) {
	shared := make(chan chan struct{})
	s := broken("")
	s.Open = func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error) {
		done := make(chan struct{})
		shared <- done
		<-shared
		return lock.Open(ctx, url, opts...)
	}
	go func() {
		if done, ok := <-shared; ok {
			close(done)
			shared <- nil
		}
	}()
	conformance.ChildOf(t, s)
	close(shared)
}

// inMemory is a correct store without the functions of Server.
func inMemory(without ...string) conformance.Subject {
	return conformance.Subject{
		InProcess: true,
		Start: func(context.Context) (*conformance.Server, error) {
			return &conformance.Server{URL: "memory://bare"}, nil
		},
		Open: func(ctx context.Context, _ string, opts ...lock.SetupOption) (lock.Locker, error) {
			return memory.New(context.Background(), memory.Named("bare"), opts...)
		},
		Without: without,
	}
}

func TestMissingAbilityFails(t *testing.T) {
	for _, check := range []string{"theft-is-told", "nothing-stays", "given-up-wait"} {
		res, err := conformance.Verify(t.Context(), inMemory(), conformance.Options{Only: []string{check}})
		if err != nil {
			t.Fatal(err)
		}
		if err := res.Err(); err == nil || !strings.Contains(err.Error(), "name it in Subject.Without") {
			t.Errorf("%s without what it needs: %v", check, err)
		}
	}
	res, err := conformance.Verify(t.Context(), inMemory("Steal", "Residue"), conformance.Options{Only: []string{"theft-is-told", "given-up-wait"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := res.Err(); err != nil {
		t.Errorf("with what is missing named: %v", err)
	}
	if got := res.String(); got != "1 checks passed, 0 failed, 1 not run" {
		t.Errorf("the result is %q", got)
	}
	for _, o := range res.Outcomes {
		if o.Check.Name == "theft-is-told" && o.Skipped != "Subject.Without has Steal" {
			t.Errorf("theft-is-told was not run because %q", o.Skipped)
		}
	}
}

func TestMistakesInTheSubject(t *testing.T) {
	for what, s := range map[string]conformance.Subject{
		"Subject.Start is nil":           {},
		`Subject.Without has "Restarts"`: inMemory("Restarts"),
		"starting the store: no power":   {Start: func(context.Context) (*conformance.Server, error) { return nil, errors.New("no power") }},
	} {
		if _, err := conformance.Verify(t.Context(), s, conformance.Options{}); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("got %v, want an error with %q", err, what)
		}
	}
	if _, err := conformance.Verify(t.Context(), inMemory(), conformance.Options{Only: []string{"no-such"}}); err == nil || !strings.Contains(err.Error(), `"no-such"`) {
		t.Errorf("Only with an unknown check: %v", err)
	}
}

// TestHungLocker: a check that hangs fails, and does not hang the suite.
func TestHungLocker(t *testing.T) {
	expect.Slow(t)
	s := inMemory("Steal", "Residue").With(conformance.Seam{Locker: func(l lock.Locker) lock.Locker { return hung{l} }})
	began := time.Now()
	err := conformance.PerformWithin(t.Context(), s, "release-frees", 300*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "waited 300ms for Acquire") || !strings.Contains(err.Error(), "hung.Acquire") {
		t.Errorf("a check that hangs: %v", err)
	}
	if took := time.Since(began); took > 15*time.Second {
		t.Errorf("it took %v", took)
	}
}

type hung struct{ lock.Locker }

func (hung) Acquire(context.Context, string, ...lock.Option) (*lock.Handle, error) { select {} }

// TestPanicIsReported: a locker that panics fails the check.
func TestPanicIsReported(t *testing.T) {
	s := inMemory("Steal", "Residue").With(conformance.Seam{Locker: func(l lock.Locker) lock.Locker { return panics{l} }})
	err := conformance.PerformWithin(t.Context(), s, "release-frees", 10*time.Second)
	if err == nil || !strings.Contains(err.Error(), "panic: out of order") {
		t.Errorf("a check whose locker panics: %v", err)
	}
}

type panics struct{ lock.Locker }

func (panics) Acquire(context.Context, string, ...lock.Option) (*lock.Handle, error) {
	panic("out of order")
}

// TestImports: programs may link the suite.
func TestImports(t *testing.T) {
	wd, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{".", "../internal/harness/faultproxy"} {
		p, err := build.Default.ImportDir(wd+"/"+dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range p.Imports {
			if strings.Contains(i, ".") && !strings.HasPrefix(i, "github.com/interlock-go/lock") && !strings.HasPrefix(i, "golang.org/x/sys") {
				t.Errorf("%s imports %s", dir, i)
			}
		}
	}
}
