package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

const runLong = `Run acquires the lock NAME, runs COMMAND, and releases the lock when COMMAND exits.

COMMAND runs in its own process group, and signals are forwarded to it. Its environment
has LOCK_NAME, LOCK_SLOT (from 0) and, for an exclusive lock on a store with fencing
tokens, LOCK_TOKEN.

If renewals fail, COMMAND gets SIGTERM, then SIGKILL before the lock expires. Killing
interlock kills COMMAND. Suspending it (Ctrl-Z) kills COMMAND within one TTL, except
with file locks, which never expire.

The store is --url, else LOCK_URL, else that of an enclosing run, else file:// (this
user on this host only). An empty URL is an error. Put passwords in LOCK_URL: other
users can see arguments.

Exit codes are COMMAND's own, 128+n if signal n killed it, or:

     64  invalid arguments or URL
     69  store unavailable, or access denied
     71  operating system error
     75  lock held by another owner (see --conflict-exit-code)
     79  lock lost, unless COMMAND failed by itself; or --max-hold exceeded
    126  COMMAND not executable
    127  COMMAND not found`

// runOptions are the flags of run.
type runOptions struct {
	url     string
	wait    waitFlag
	ttl     time.Duration
	minHold time.Duration
	maxHold time.Duration
	slots   int
	owner   string
	json    bool
	quiet   bool

	conflictCode int
	skipIfDone   time.Duration
	exportURL    bool
}

func newRun(code *int) *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Use:   "run [flags] NAME -- COMMAND [ARG...]",
		Short: "Hold a lock while a command runs",
		Long:  runLong,
		Example: `  interlock run nightly-report -- ./report.sh
  interlock run --wait 10m deploy -- make deploy
  LOCK_URL=redis://10.0.0.5:6379 interlock run --ttl 15s --min-hold 1m cron:mail -- mail-queue`,
		Args: checkRunArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.chooseStore(cmd, args[0]); err != nil {
				return err
			}
			if err := o.check(cmd); err != nil {
				return misuse{cmd, err}
			}
			*code = o.run(cmd, args[0], args[1:])
			return nil
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&o.url, "url", "", "store URL, such as redis://host:6379 (default $LOCK_URL, else file://)")
	f.Var(&o.wait, "wait", `how long to wait for the lock, such as 30s, or "forever" (default: try once)`)
	f.DurationVar(&o.ttl, "ttl", 0, "time to live: how long a dead holder blocks others (default 30s, or the URL's)")
	f.DurationVar(&o.minHold, "min-hold", 0, "keep the lock at least this long, even if COMMAND exits")
	f.DurationVar(&o.maxHold, "max-hold", 0, "terminate COMMAND after this timeout")
	f.DurationVar(&o.skipIfDone, "skip-if-done", 0, "after COMMAND succeeds, later runs with this flag skip it for this long")
	f.IntVarP(&o.conflictCode, "conflict-exit-code", "E", exitHeld, "exit code if the lock is held")
	f.BoolVar(&o.exportURL, "export-url", false, "pass LOCK_URL to COMMAND, including its password")
	f.IntVar(&o.slots, "slots", 1, "use a semaphore with this many slots")
	f.StringVar(&o.owner, "owner", "", "label shown by status (default HOST:PID)")
	f.BoolVar(&o.json, "json", false, "log JSON to standard error")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "print nothing if the lock is held or the job is skipped")
	return cmd
}

func checkRunArgs(cmd *cobra.Command, args []string) error {
	usage := "; usage: interlock run NAME -- COMMAND"
	if strings.Contains(cmd.Flag("url").Value.String(), "?") {
		usage += "; put the URL in quotes if it has an '&'"
	}
	switch dash := cmd.ArgsLenAtDash(); {
	case len(args) == 0:
		return misuse{cmd, errors.New("missing lock name" + usage)}
	case dash < 0 && len(args) == 1:
		return misuse{cmd, errors.New("missing command" + usage)}
	case dash < 0:
		return misuse{cmd, fmt.Errorf("missing -- before the command; try: %s %s -- %s", cmd.CommandPath(), strconv.Quote(args[0]), strconv.Quote(args[1]))}
	case dash != 1:
		return misuse{cmd, fmt.Errorf("expected one lock name before --, got %d arguments", dash)}
	case len(args) == 1:
		return misuse{cmd, errors.New("missing command after --")}
	}
	return nil
}

// chooseStore sets o.url, and the holds that the URL has and no flag overrides.
func (o *runOptions) chooseStore(cmd *cobra.Command, name string) (err error) {
	if o.url, err = storeURL(cmd, o.url); errors.Is(err, errNoStore) {
		if isNested(name) {
			return misuse{cmd, errors.New("cannot determine the store of the enclosing run: set LOCK_URL or --url")}
		}
		if len(passwordsIn(name)) > 0 { // the URL was typed in place of NAME
			return err
		}
		o.url = "file://"
		newReporter(o.json, false).warn("default-store", "warning: no --url or LOCK_URL, so the lock covers only this user on this host; use --url file:// if that is intended")
	} else if err != nil {
		return err
	}
	if u, err := driver.ParseURL(o.url); err == nil { // else Open reports it
		if !cmd.Flags().Changed("min-hold") {
			o.minHold = u.Duration("min_hold", 0)
		}
		if !cmd.Flags().Changed("max-hold") {
			o.maxHold = u.Duration("max_hold", 0)
		}
	}
	return nil
}

// check refuses flags that are out of range, or contradict each other.
func (o *runOptions) check(cmd *cobra.Command) error {
	for name, d := range map[string]time.Duration{"ttl": o.ttl, "min-hold": o.minHold, "max-hold": o.maxHold, "skip-if-done": o.skipIfDone} {
		if cmd.Flags().Changed(name) && d <= 0 {
			return fmt.Errorf("--%s must be positive, got %v", name, d)
		}
	}
	switch {
	case o.conflictCode < 0 || o.conflictCode > 255:
		return fmt.Errorf("--conflict-exit-code must be between 0 and 255, got %d", o.conflictCode)
	case o.skipIfDone > 0 && o.slots != 1:
		return errors.New("--skip-if-done requires an exclusive lock: remove --slots")
	case o.skipIfDone > 0 && o.minHold > 0:
		return errors.New("--skip-if-done cannot be combined with --min-hold or min_hold, which would block the retry of a failed job")
	case o.maxHold > 0 && o.minHold > o.maxHold:
		return fmt.Errorf("--min-hold %v is longer than --max-hold %v", o.minHold, o.maxHold)
	}
	return nil
}

// run takes the lock, runs the command under it, and returns the exit code.
func (o *runOptions) run(cmd *cobra.Command, name string, argv []string) int {
	r := newReporter(o.json, o.quiet)
	endLog := r.logInBackground()
	defer endLog()
	if code := findCommand(r, argv[0]); code != 0 {
		return code
	}
	// If nobody reads standard error any more, interlock must not die, since COMMAND would too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, interrupted := interruptible()
	if o.wait.set {
		r.note("waiting", "name", name, "for", o.wait.String())
	}
	renewed := make(chan struct{}, 1)
	locker, h, err := o.acquire(ctx, r, name, o.options(r, renewed))
	done := false
	if err == nil && o.skipIfDone > 0 {
		done, err = o.marker(locker, name).isSet(ctx)
	}
	passOn := notifyPassedOn()
	if s := interrupted(); s != nil {
		if locker != nil {
			_ = closeUnless(passOn, true, locker)
		}
		r.note("interrupted", "signal", s.String())
		return exitSignal + signalNumber(s)
	}
	if err != nil {
		if locker != nil {
			_ = locker.Close()
		}
		if code := notAcquired(r, cmd, err); code != exitHeld {
			return code
		}
		return o.conflictCode
	}
	if done {
		_ = locker.Close()
		r.skipped("done", fmt.Sprintf("skipped: another run of %q has succeeded", name))
		return 0
	}

	kept := keptLock{"--min-hold", time.Now().Add(o.minHold)}
	token, _ := h.Token()
	r.note("acquired", "name", name, "token", int64(token), "ttl", h.TTL().String())
	env, cleanup := o.environment(h)
	j := job{
		handle: h, argv: argv, env: env, grace: killGrace(confirmedTTL(h, locker.Guarantees())), limit: o.maxHold,
		renewed: renewed, signals: passOn, report: r,
	}
	end := j.run()
	cleanup()
	if end.survivors {
		// Processes may still run under the lock, so leave it to expire.
		r.fail("os", "the command's processes survived SIGKILL; not releasing the lock")
		if end.told {
			return exitLost
		}
		return exitOS
	}
	if end.atOnce { // do not wait for a store that may be away
		r.fail("lost", o.lossText(name, h.Err(), end))
		return exitLost
	}
	// A COMMAND that was asked to stop may exit with 0 before its work is done.
	if o.skipIfDone > 0 && end.code == 0 && end.err == nil && !end.told && !end.asked {
		if err := o.marker(locker, name).set(h.Context()); err != nil {
			r.warn("done", "command succeeded but may run again: cannot record success: "+err.Error())
		} else {
			kept = keptLock{"--skip-if-done", time.Now().Add(o.skipIfDone)}
		}
	}
	code := o.finish(r, locker, h, end, kept, passOn)
	if end.interrupted {
		endLog() // interlock does not return from the next line
		interruptGroup()
	}
	return code
}

// keptLock is a lock that stays after COMMAND has ended. On some stores interlock must stay too.
type keptLock struct {
	flag  string
	until time.Time
}

// finish frees the lock and returns the exit code.
func (o *runOptions) finish(r *reporter, locker lock.Locker, h *lock.Handle, end ending, kept keptLock, signals <-chan os.Signal) int {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	var released atomic.Bool
	endWait := r.await("the release of "+plainText(h.Name()), func(ctx context.Context, waited time.Duration) waitReason {
		if left := time.Until(kept.until); left > 0 && released.Load() {
			return waitReason{text: fmt.Sprintf("command has ended, but %s lasts for another %s", kept.flag, short(left)), id: kept.flag}
		}
		return slowStore(ctx, waited)
	})
	err := h.Release(ctx)
	released.Store(err == nil)
	lost := errors.Is(err, lock.ErrLost)
	if closed := closeUnless(signals, end.asked || end.interrupted, locker); err == nil {
		err = closed
	}
	endWait()
	switch {
	case end.err != nil:
		r.fail("os", end.err.Error())
	case lost, end.told:
		r.fail("lost", o.lossText(h.Name(), err, end))
	case err != nil:
		r.warn("release", err.Error())
	}
	code := end.code
	switch {
	case end.told, lost && code == 0:
		code = exitLost
	case end.err != nil && code == 0:
		code = exitOS
	}
	r.note("ended", "code", code, "lost", lost || end.told)
	return code
}

// lossText returns why the lock was lost, and whether COMMAND was ended.
func (o *runOptions) lossText(name string, err error, end ending) string {
	if end.timedOut {
		return fmt.Sprintf("lock %q exceeded --max-hold %v; command terminated", name, o.maxHold)
	}
	text := fmt.Sprintf("lock %q could not be renewed in time", name)
	if lostErr, ok := errors.AsType[*lock.LostError](err); ok {
		text = lostErr.Error()
	}
	if end.told {
		return text + "; command terminated"
	}
	return text
}

// findCommand checks that the command can be executed, before run takes the lock.
func findCommand(r *reporter, command string) int {
	switch _, err := exec.LookPath(command); {
	case err == nil:
		return 0
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		r.fail("command", urlsIn(command).redact(err.Error()))
		return exitNotFound
	default:
		r.fail("command", urlsIn(command).redact(err.Error()))
		return exitNotExecutable
	}
}

// closeUnless closes the Locker, which can take as long as --min-hold on a store that frees
// the locks of a process that has ended. A signal ends that, also one that was there before.
func closeUnless(signals <-chan os.Signal, asked bool, l lock.Locker) error {
	closed := make(chan error, 1)
	go func() { closed <- l.Close() }()
	var enough <-chan time.Time
	for {
		if asked && enough == nil { // Close takes longer only because of --min-hold
			enough = time.After(5 * time.Second)
		}
		select {
		case err := <-closed:
			return err
		case <-enough:
			return errors.New("interrupted: the lock may be released before --min-hold has passed")
		case s := <-signals:
			asked = asked || ends(s)
		}
	}
}
