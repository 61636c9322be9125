package conformance_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/memory"
)

// mutant is a locker that is broken in one way, with the checks that must find it and their
// messages.
type mutant struct {
	flaw    string
	subject func(flaw string) conformance.Subject
	finds   map[string]string
}

// broken returns a store, or a client, with the flaw.
func broken(flaw string) conformance.Subject {
	return conformance.Subject{
		Start:        func(context.Context) (*conformance.Server, error) { return startStore(flaw) },
		SmallestPool: func(url string) string { return url },
	}
}

// maintained is a store whose client keeps its connections, and has the flaw.
func maintained(flaw string) conformance.Subject {
	s := broken(flaw)
	s.Maintenance = true
	s.Long = flaw == "stays with an address that the name has left"
	s.Start = func(context.Context) (*conformance.Server, error) {
		server, err := startStore(flaw)
		if err == nil {
			server.URL += "&pool=on"
		}
		return server, err
	}
	return s
}

// brokenMemory is a store in memory whose client has the flaw. It wakes waiters
// at once.
func brokenMemory(flaw string) conformance.Subject {
	s := memstore.New()
	return conformance.Subject{
		InProcess: true,
		Start: func(context.Context) (*conformance.Server, error) {
			return &conformance.Server{URL: "memory://flawed"}, nil
		},
		Open: func(_ context.Context, _ string, opts ...lock.SetupOption) (lock.Locker, error) {
			return lock.New(flawed(s, flaw), opts...)
		},
		Without: []string{"Residue"},
	}
}

// seamed is a right store under an engine with the flaw.
func seamed(seam func(flaw string) conformance.Seam) func(flaw string) conformance.Subject {
	return func(flaw string) conformance.Subject { return broken("").With(seam(flaw)) }
}

// opens is a right store whose Open has the flaw.
func opens(rewrite func(url string) string) func(flaw string) conformance.Subject {
	return func(string) conformance.Subject {
		s := broken("")
		s.Open = func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error) {
			return lock.Open(ctx, rewrite(url), opts...)
		}
		return s
	}
}

// noTokens is a store without tokens under an engine with the flaw.
func noTokens(flaw string) conformance.Subject {
	return broken("promises no tokens").With(lockersThat(flaw))
}

// alonePerProcess is a lock that is a variable of each process.
func alonePerProcess(string) conformance.Subject {
	s := broken("")
	s.Open = func(ctx context.Context, _ string, opts ...lock.SetupOption) (lock.Locker, error) {
		return memory.New(context.Background(), memory.Named("alone"), opts...)
	}
	return s
}

// noContext is an engine in whose Contexts FromContext does not find the handle.
func noContext(string) conformance.Seam {
	return conformance.Seam{FromContext: func(context.Context) (*lock.Handle, bool) { return nil, false }}
}

var mutants = []mutant{
	// Stores.
	{"release frees nothing", broken, map[string]string{"release-frees": "", "nothing-stays": "entries remain in the store"}},
	{"releases whoever asks", broken, map[string]string{"late-release-spares-others": "TryAcquire got the lock"}},
	{"never expires", broken, map[string]string{"ttl-is-kept": "context deadline exceeded: held", "crash-frees": "context deadline exceeded: held"}},
	{"never expires, and releases slowly", broken, map[string]string{"crash-in-the-midst": ""}},
	{"counts in whole seconds", broken, map[string]string{"ttl-is-kept": "another got the lock after"}},
	{"expires early", broken, map[string]string{"expiry-is-told-first": "still returned nil", "grace": "another got the lock", "min-hold": "another got the lock"}},
	{"renewal keeps the first TTL", broken, map[string]string{"extend": ""}},
	{"shortens a lock in a renewal", broken, map[string]string{"extend": "a shorter TTL does not end what was confirmed"}},
	{"renews only who has the lock alone", broken, map[string]string{"renewal-keeps": "two holders|no longer held at the store"}},
	{"keeps no reader's MinHold", broken, map[string]string{"min-hold": "another got the lock"}},
	{"renews whoever asks", broken, map[string]string{"theft-is-told": "hear that its entry was taken away", "do-tells-loss": "had not ended"}},
	{"renewal takes the lock anew", broken, map[string]string{"acquire-after-theft": ""}},
	{"is re-entrant by owner", broken, map[string]string{"same-owner-excludes": "the same owner label", "all-or-none": "TryAll of names"}},
	{"dead waiters block", broken, map[string]string{"dead-waiters": "behind three", "given-up-wait": "", "nothing-stays": "waiter", "given-up-wait-while-cut": ""}},
	{"cuts names to 64 bytes", broken, map[string]string{"names-are-separate": "collides with another"}},
	{"folds the case of names", broken, map[string]string{"names-are-separate": `"A" collides with another`}},
	{"cleans names as paths", broken, map[string]string{"names-are-separate": "collides with another"}},
	{"names end at NUL", broken, map[string]string{"names-are-separate": "collides with another"}},
	{"hashes names to 32 bits", broken, map[string]string{"name-hashes-are-wide": "tenant:.* collide"}},
	{"gives each holder the same token", broken, map[string]string{"tokens-grow": "got token 7 after one with 7", "stale-writer": "", "token-asked-for": "two holders"}},
	{"gives falling tokens", broken, map[string]string{"tokens-grow": "", "token-stays": "the next holder's token", "token-base": ""}},
	{"keeps its tokens in the entry", broken, map[string]string{"tokens-grow-after-theft": "after the entry was taken away"}},
	{"forgets tokens in a crash", broken, map[string]string{"tokens-grow-over-restart": ""}},
	{"forgets locks in a crash", broken, map[string]string{"locks-survive-restart": "another got the lock"}},
	{"sets the expiry by the client's clock", broken, map[string]string{"client-clock": "holder's clock was 2m0s behind: two holders"}},
	{"compares the expiry with the client's clock", broken, map[string]string{"client-clock": "its clock was 2m0s ahead: two holders"}},
	{"keeps readers apart", broken, map[string]string{"readers-share": "held by"}},
	{"lets readers in beside a writer", broken, map[string]string{"readers-share": "TryAcquire got the lock", "readers-and-writers": "beside"}},
	{"lets readers overtake", broken, map[string]string{"writer-gets-its-turn": "writer starved"}},
	{"has a slot too many", broken, map[string]string{"slots": "TryAcquire got the lock", "slots-under-load": "3 holders of 2 slots"}},
	{"minds only the caller's number of slots", broken, map[string]string{"slots": "though one named 2 slots"}},
	{"counts its holders for their numbers", broken, map[string]string{"slots-have-numbers": "two holders have the slot"}},
	{"gives numbers that it has not", broken, map[string]string{"slots-have-numbers": "one of 3 slots has the number"}},
	{"keeps the places of dead readers", broken, map[string]string{"crash-frees-its-place": "context deadline exceeded"}},
	{"gives a waiter a short lease", broken, map[string]string{"waited-lock-has-full-ttl": "two holders"}},
	{"takes a number without the name", numbered, map[string]string{"slots": "TryAcquire got the lock", "numbered-slots": "although slot 2 is held"}},
	{"renews no numbers", numbered, map[string]string{"numbered-slots-are-kept": "another got the slot|lost"}},
	{"keeps no number's MinHold", numbered, map[string]string{"numbered-slots-are-kept": "another got the slot"}},
	{"lets slot waiters only poll", numbered, map[string]string{"slot-waiter-gets-its-turn": "deadline exceeded"}},
	{"breaks no slot", numbered, map[string]string{"break-frees-numbered-slot": "Extend after Break"}},
	// Clients.
	{"leaves MinHold alone", brokenMemory, map[string]string{"break-ends-min-hold": "could not be acquired"}},
	{"reads first, and takes late requests", broken, map[string]string{"late-request": "came late"}},
	{"is re-entrant in a client", broken, map[string]string{"goroutines-exclude": "another goroutine of the same client"}},
	{"grants a held lock at times", broken, map[string]string{"clients-exclude": "holders at once"}},
	{"never wakes a waiter", broken, map[string]string{"release-wakes": "", "no-lost-wakeup": "", "expiry-wakes": "", "others-get-their-turn": ""}},
	{"polls without rest", broken, map[string]string{"waiting-is-idle": "requests a second"}},
	{"promises first come, first served", broken, map[string]string{"fifo": "turn"}},
	{"ends its session at Close", broken, map[string]string{"min-hold-outlives-close": "Close ended it"}},
	{"renews nothing", broken, map[string]string{"renewal-keeps": "two holders"}},
	{"calls a held lock an outage", broken, map[string]string{"held-says-who": "store unavailable"}},
	{"calls an outage a held lock", broken, map[string]string{"outage-is-not-held": "", "waiter-hears-of-outage": "held by another; want"}},
	{"names its first owner for ever", broken, map[string]string{"held-says-who": `held by "the`}},
	{"does not tell the owner", broken, map[string]string{"owner-is-shown": ""}},
	{"does not tell the time left", broken, map[string]string{"held-says-who": "0s left"}},
	{"forgets a grant to a waiter who leaves", brokenMemory, map[string]string{"cancel-races-grant": "could not be acquired"}},
	{"has no idea since when", brokenMemory, map[string]string{"inspect": "began to ask"}},
	{"counts the wait as held", brokenMemory, map[string]string{"inspect-held-for": "a holder that has waited"}},
	{"lists the last waiter first", brokenMemory, map[string]string{"inspect-waiters": "then the waiters"}},
	{"tells of one holder", brokenMemory, map[string]string{"inspect-holders": "listed behind two holders"}},
	{"looks by trying", brokenMemory, map[string]string{"inspect-disturbs-nobody": "try .* of a free lock.*held by"}},
	{"breaks whoever has the lock", brokenMemory, map[string]string{"break": "a holder that has released|from the next"}},
	{"frees what is broken", brokenMemory, map[string]string{"break": "two holders"}},
	{"takes late requests", broken, map[string]string{"late-request": "came late"}},
	{"takes late requests of readers", broken, map[string]string{"late-request": "came late"}},
	{"keeps a claim from itself", broken, map[string]string{"lost-answer-of-try": "held by"}},
	{"forgets a grant without an answer", broken, map[string]string{"lost-grant-is-freed": "could not be acquired", "lost-answer-of-try": "could not be acquired"}},
	{"reads first, and takes a lost answer for a refusal", broken, map[string]string{"lost-answer-of-write": "must not be held"}},
	{"reads first, and forgets a grant without an answer", broken, map[string]string{"lost-answer-of-write": "could not be acquired"}},
	{"reads first, and keeps a claim from itself", broken, map[string]string{"lost-answer-of-write": "held by"}},
	{"reads first, and takes a lost answer for a loss", broken, map[string]string{"lost-answer-of-update": "Extend of a held lock"}},
	{"reads first, and repeats a release", broken, map[string]string{"lost-answer-of-update": "Release of a held lock"}},
	{"trusts from the answer", broken, map[string]string{"late-grant": "before its other holder"}},
	{"trusts its lock for too long", broken, map[string]string{"cut-off-holder-stops-first": "still returns nil", "stopped-holder": ""}},
	{"takes an outage for a loss", broken, map[string]string{"blip-is-survived": "by an outage", "short-pause": "while the server hung", "distance-is-no-fault": "was lost"}},
	{"cleans up for a TTL only", broken, map[string]string{"server-wakes": "had left before"}},
	{"takes every release for a loss", broken, map[string]string{"release-cause": "lost: no longer held at the store"}},
	{"takes every release for done", broken, map[string]string{"release-without-store": "could not be acquired"}},
	{"frees what another has by now", broken, map[string]string{"late-releases": "two holders"}},
	{"fails the first release", broken, map[string]string{"observer": ""}},
	{"never connects again", broken, map[string]string{"acquire-after-partition": "", "server-restart": ""}},
	{"waits on its only connection", broken, map[string]string{"smallest-pool": ""}},
	{"leaks a goroutine", broken, map[string]string{"nothing-leaks": "goroutines"}},
	{"has a goroutine for each lock", broken, map[string]string{"many-held-locks": "200 held locks have"}},
	{"keeps a lost lock in its books", broken, map[string]string{"acquire-after-theft": "held by this client"}},
	{"gives no tokens", broken, map[string]string{"token-asked-for": "no fencing token"}},
	{"cuts its tokens", broken, map[string]string{"stale-writer": ""}},
	{"changes its guarantees", broken, map[string]string{"guarantees": "Guarantees were"}},
	{"promises a TTL of 1 ms", broken, map[string]string{"shortest-ttl": ""}},
	{"says that only the process ends a lock", broken, map[string]string{"stopped-holder-keeps": "TryAcquire got the lock"}},
	{"is a variable of the process", alonePerProcess, map[string]string{"processes-exclude": "two holders|lost|process removed"}},
	// Connections.
	{"forgets addresses when DNS fails", maintained, map[string]string{"dns-outage": "no new lock"}},
	{"looks a name up once", maintained, map[string]string{"moved-name": "no new lock"}},
	{"stays with an address that the name has left", maintained, map[string]string{"moved-name-leaves-running-server": "still uses"}},
	{"always dials the first address", maintained, map[string]string{"silent-address": "no new lock"}},
	{"closes connections after a second", maintained, map[string]string{"no-new-connections": "was lost"}},
	{"takes the end of a connection for a refusal", maintained, map[string]string{"outage-is-not-refusal": "refused by the store"}},
	// Records.
	{"lets records expire", forJobs, map[string]string{"record-outlives-lock": "after the TTL"}},
	{"removes the record with the lock", forJobs, map[string]string{"record-once-per-period": "ran again", "record-is-no-lock": "after its lock was released"}},
	{"removes the lock with the record", forJobs, map[string]string{"record-is-no-lock": "only its record was removed"}},
	{"lists records", forJobs, map[string]string{"record-is-no-lock": "List shows a record"}},
	{"keeps the record that came last", forJobs, map[string]string{"record-never-falls": "after an earlier time"}},
	{"keeps records in whole seconds", forJobs, map[string]string{"record-never-falls": "after an earlier time"}},
	{"reads a record, and then writes it", forJobs, map[string]string{"record-late-write": "arrived late"}},
	{"takes every write of a record for done", forJobs, map[string]string{"record-lost-reply": "after once.Do returned nil"}},
	{"takes an outage for no record", forJobs, map[string]string{"record-lost-reply": "without a reply"}},
	{"cuts names to 64 bytes", forJobs, map[string]string{"record-names-are-separate": "each name has its own"}},
	{"removes the records below a name", forJobs, map[string]string{"record-remove": "Remove of another name"}},
	{"forgets records in a crash", forJobs, map[string]string{"locks-survive-restart": "the record of"}},
	{"denies that it keeps records", deniesRecords, map[string]string{"record-is-refused": "once"}},
	// Detached locks.
	{"detaches for the first TTL", forJobs, map[string]string{"detach-outlives-holder": "too early"}},
	{"detaches for ever", forJobs, map[string]string{"detach-outlives-holder": "context deadline exceeded"}},
	{"shortens a lock in resume", forJobs, map[string]string{"detach-keeps-its-time": "too early, after an early Resume"}},
	{"shortens a lock in detach", forJobs, map[string]string{"detach-keeps-its-time": "too early, after a second Detach for a shorter"}},
	{"resumes for the time of Detach", forJobs, map[string]string{"detach-keeps-its-time": "too late, after a late Resume"}},
	{"shortens a lock in a renewal", forJobs, map[string]string{"detach-races-renewals": "too early"}},
	{"frees a lock whose reply was lost", forJobs, map[string]string{"detach-cut-off-resumer": "TryAcquire got the lock"}},
	{"release frees nothing", forJobs, map[string]string{"detach-ticket": "held"}},
	{"resumes whoever has the lock", forJobs, map[string]string{"detach-stale-ticket": "that another holds gave no error"}},
	{"resumes a lock that has ended", forJobs, map[string]string{"detach-stale-ticket": "that is free gave no error"}},
	{"grants a held lock to TryAcquire", forJobs, map[string]string{"detach-one-resumer": "two holders"}},
	{"has one namespace for all prefixes", forJobs, map[string]string{"detach-other-prefix": "gave no error"}},
	{"resumes a broken lock", forJobs, map[string]string{"detach-break": "lost the revocation"}},
	{"frees what is broken", forJobs, map[string]string{"detach-break": "two holders"}},
	{"ignores Detachable", seamed(lockersThat), map[string]string{"detach-is-refused": "held by"}},
	// Watches.
	{"reports no release", forJobs, map[string]string{"watch-reports-changes": "that the lock was released"}},
	{"never expires", forJobs, map[string]string{"watch-reports-expiry": "that the lock has expired"}},
	{"misses the end of a watch", forJobs, map[string]string{"watch-survives-cut": "after the cut"}},
	// Engines.
	{"releases once", seamed(handlesThat), map[string]string{"release-is-idempotent": "released already"}},
	{"obeys an ended ctx in Release", seamed(handlesThat), map[string]string{"release-with-ended-ctx": "could not be acquired"}},
	{"tells no loss", seamed(handlesThat), map[string]string{"release-after-loss": "gave no error", "extend-after-expiry": "gave no error"}},
	{"calls a release a loss", seamed(handlesThat), map[string]string{"release-cause": "after a clean release"}},
	{"frees at MaxHold", seamed(handlesThat), map[string]string{"max-hold": "freed under work"}},
	{"blocks after Release", seamed(handlesThat), map[string]string{"handles-are-concurrent": "waited 5s"}},
	{"gives a new token at each Extend", seamed(handlesThat), map[string]string{"token-stays": "the token was"}},
	{"cuts tokens to 32 bits", seamed(handlesThat), map[string]string{"token-base": "with TokenBase"}},
	{"cannot be zero", seamed(handlesThat), map[string]string{"zero-handle": "panicked"}},
	{"has a Context without values", seamed(handlesThat), map[string]string{"handle-context": "values of Acquire's ctx"}},
	{"has Contexts that lead nowhere", seamed(noContext), map[string]string{"handle-context": "FromContext", "do-releases": "FromContext"}},
	{"ignores ctx", seamed(lockersThat), map[string]string{"ctx-ends-wait": "", "ctx-is-obeyed": "", "paused-server": ""}},
	{"waits in TryAcquire", seamed(lockersThat), map[string]string{"try-under-waiters": "at the median"}},
	{"takes any name", seamed(lockersThat), map[string]string{"bad-names": "gave no error|function of Do ran"}},
	{"ignores bad options", seamed(lockersThat), map[string]string{"bad-ttl": "gave no error", "bad-arguments": "gave no error", "kinds-are-said": "gave no error"}},
	{"ignores bad options", noTokens, map[string]string{"no-token-is-said": "gave no error"}},
	{"ties the hold to Acquire's ctx", seamed(lockersThat), map[string]string{"renewal-keeps": "two holders|released"}},
	{"does not close", seamed(lockersThat), map[string]string{"close": "an Acquire that waited|to end with its Locker"}},
	{"closes slowly", seamed(lockersThat), map[string]string{"close-is-bounded": "Close took"}},
	{"does not release after a panic", seamed(do), map[string]string{"do-releases": "function panicked"}},
	{"frees when ctx ends", seamed(do), map[string]string{"do-waits-for-its-function": "TryAcquire got the lock"}},
	{"tells no loss", seamed(do), map[string]string{"do-tells-loss": "gave no error"}},
	// URLs.
	{"ignores an unknown parameter", opens(func(url string) string { return strings.ReplaceAll(url, "&tll=5s", "") }), map[string]string{"url-mistakes": "store unavailable"}},
	{"takes a plus for a space", opens(func(url string) string { return strings.Replace(url, "+a%2B", "%20a%2B", 1) }), map[string]string{"url-password": "wrong user or password"}},
	{"takes the brackets off an address", opens(func(url string) string { return strings.NewReplacer("[", "", "]", "").Replace(url) }), map[string]string{"url-ipv6": ""}},
	{"takes minutes for milliseconds", opens(func(url string) string { return strings.Replace(url, "ttl=2m", "ttl=200ms", 1) }), map[string]string{"url-durations": "the TTL is"}},
	{"ignores a setting", opens(func(url string) string { return strings.ReplaceAll(url, "&renew=false", "") }), map[string]string{"url-settings": "to run out|was renewed"}},
}

// TestChild is what child processes of the tests with a store run.
func TestChild(t *testing.T) { conformance.ChildOf(t, broken("")) }

// TestAloneChild is what those of alonePerProcess run.
func TestAloneChild(t *testing.T) { conformance.ChildOf(nil, alonePerProcess("")) }

func childArgs(test string) []string {
	return []string{"-test.run=^" + test + "$", "-test.count=1", "-test.timeout=10m"}
}

// TestEveryCheckHasAMutant: a check that nothing fails proves nothing.
func TestEveryCheckHasAMutant(t *testing.T) {
	finds := make(map[string]bool)
	flaws := make(map[string]bool)
	for _, m := range mutants {
		flaws[m.flaw] = true
		for check := range m.finds {
			finds[check] = true
		}
	}
	for _, c := range conformance.Checks() {
		if !finds[c.Name] {
			t.Errorf("no mutant fails the check %s", c.Name)
		}
	}
	if len(flaws) < 20 {
		t.Errorf("%d mutants, want at least 20", len(flaws))
	}
}

// TestMutants_Long: each mutant is found by the checks that it names.
func TestMutants_Long(t *testing.T) {
	t.Cleanup(func() { close(over) })
	alone := make(map[string]bool)
	for _, c := range conformance.Checks() {
		alone[c.Name] = c.Alone()
	}
	stalled := conformance.MeasureStalls(t)
	slots := make(chan struct{}, 14) // they hardly use a processor
	for _, phase := range []string{"together", "alone"} {
		t.Run(phase, func(t *testing.T) {
			for _, m := range mutants {
				for check, says := range m.finds {
					if alone[check] != (phase == "alone") {
						continue
					}
					t.Run(check+"/"+m.flaw, func(t *testing.T) {
						want := regexp.MustCompile(says)
						var took time.Duration
						found := make(chan error, 1)
						go func() {
							slots <- struct{}{}
							defer func() { <-slots }()
							began := time.Now()
							err := m.expose(t, check, stalled, func(err error) bool { return want.MatchString(err.Error()) })
							took = time.Since(began)
							found <- err
						}()
						if phase == "together" {
							t.Parallel()
						}
						err := <-found
						if err == nil {
							t.Fatalf("a locker that %s passes the check %s", m.flaw, check)
						}
						t.Logf("%v: %.600v", took.Round(time.Millisecond), err)
						if strings.Contains(err.Error(), "%!") {
							t.Errorf("the message is garbled: %v", err)
						}
						if !want.MatchString(err.Error()) {
							t.Errorf("a locker that %s fails the check %s, but not for its flaw, which would match %q: %v", m.flaw, check, says, err)
						}
					})
				}
			}
		})
	}
}

// TestNoExcuse: if the machine stood still, a check that found two holders is not run again
// until it finds none.
func TestNoExcuse(t *testing.T) {
	stalled := conformance.MeasureStalls(t)
	final := func(err error) bool { return !conformance.Excused(err) }
	for flaw, check := range map[string]string{
		"lets readers in beside a writer": "readers-and-writers", "has a slot too many": "slots-under-load",
		"expires early": "expiry-is-told-first", "trusts from the answer": "late-grant", "gives each holder the same token": "tokens-grow",
		"keeps its tokens in the entry": "tokens-grow-after-theft", "gives falling tokens": "token-stays", "cuts its tokens": "stale-writer",
		"is re-entrant by owner": "same-owner-excludes", "forgets locks in a crash": "locks-survive-restart",
		"sets the expiry by the client's clock": "client-clock", "compares the expiry with the client's clock": "client-clock",
		"reads first, and takes a lost answer for a refusal": "lost-answer-of-write",
	} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			if err := (mutant{flaw: flaw, subject: broken}).expose(t, check, stalled, final); err == nil || !final(err) {
				t.Errorf("a stalled machine excuses %v", err)
			}
		})
	}
}

// expose runs a check that should find the mutant. That it does is a timing assertion: a stall
// can hide the moment in which a flaw shows, so after a measured one the check runs again.
func (m mutant) expose(t *testing.T, check string, stalled func(since time.Time) time.Duration, found func(error) bool) (err error) {
	for range 3 {
		start := time.Now()
		if err = m.check(t.Context(), check); err != nil && found(err) || stalled(start) == 0 {
			break
		}
		t.Logf("timing assertion retried after a stall of %v: %v", stalled(start), err)
	}
	return err
}

// check returns what a check finds.
func (m mutant) check(ctx context.Context, name string) error {
	args := childArgs("TestChild")
	if m.flaw == "is a variable of the process" {
		args = childArgs("TestAloneChild")
	}
	res, err := conformance.Verify(ctx, m.subject(m.flaw), conformance.Options{Only: []string{name}, Args: args})
	if err != nil {
		return fmt.Errorf("the suite did not run: %w", err)
	}
	if len(res.Outcomes) != 1 || res.Outcomes[0].Skipped != "" {
		return fmt.Errorf("the check was not run: %+v", res.Outcomes)
	}
	return res.Outcomes[0].Err
}
