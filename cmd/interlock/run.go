package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/feature/period"
)

const runLong = `Run acquires the lock NAME, runs COMMAND, and releases the lock when COMMAND exits.

COMMAND runs in its own process group, and signals are forwarded to it. Its environment
has LOCK_NAME, LOCK_SLOT (from 0; -1 with --shared) and, for an exclusive lock on a store
with fencing tokens, LOCK_TOKEN. Redis and Redlock need fencing=counter in the URL for that,
or an entry for correctness in --config.

With --shared, any number of runs hold the lock together, and exclude those without it.

With --once-per, COMMAND runs only if the current period has not succeeded yet, on any
host; otherwise run exits with 0. PERIOD is a duration or a cron expression. COMMAND gets
LOCK_PERIOD, and the last success in LOCK_PREVIOUS (RFC 3339; empty if there is none).
Jobs that must not overlap each keep their own NAME, and name a common lock in --lock.
Losing any lock stops COMMAND. LOCK_NAME and LOCK_TOKEN are those of NAME.

Periods of 1d begin at midnight UTC, and those of 1w on Monday. An expression has five
fields or is a word such as @daily, and may use L, W and #. Name its zone in CRON_TZ=.
If it restricts both the day and the weekday, a date must match either, or both if & follows
the weekday. One that cron and Kubernetes read differently, such as '0 3 */2 * 1', is refused.
After --rerun of an old period, LOCK_PREVIOUS may be later than LOCK_PERIOD.

After five quick failures or crashes in one period, all hosts together start COMMAND only
after pauses that grow from 3 to 58 minutes, or to a sixth of the period. Run waits for a
pause if --wait is long enough, for at most 58 minutes in all; otherwise it exits with 75,
whatever --conflict-exit-code is. Hourly retries, a new period, --rerun and a run from a
terminal never wait for a pause. An attempt does not count if a signal to run stops it.

After an edit of PERIOD, the last success stands for the nearest period, so the job does
not repeat it. Until a later period begins, run exits with 80, since another job with the
same NAME would leave the same record. If the job has moved by at most a day, it exits
with 0 from a day after the later time.

With --once-per or --skip-if-done, a COMMAND that exits with 0 after run got SIGTERM,
SIGINT, SIGHUP or SIGQUIT is not recorded as a success, so the next attempt runs it again.

With --ticket, COMMAND runs under the lock of "interlock acquire", which stays afterwards.
COMMAND cannot extend or release its own ticket.

If the store does not answer, run can take longer than --wait: connecting and the first
request may take 30s each.

If renewals fail, COMMAND gets SIGTERM, then SIGKILL before the lock expires. Killing
interlock kills COMMAND. Suspending it (Ctrl-Z) kills COMMAND within one TTL, except
with file locks, which never expire.

The store is --url, else LOCK_URL, else that of an enclosing run. A missing or empty URL
is an error. For this user on this host only, pass --url file://. Put passwords in
LOCK_URL: other users can see arguments.

During a move to another store, the lock is also held on --second-url, else on
LOCK_SECOND_URL, even beside --url. If both are empty, there is no second store.

With --config, both stores come from the entry --locker of that file, and must meet its
needs. With the purpose correctness, COMMAND always gets LOCK_TOKEN.

Exit codes are COMMAND's own, 128+n if signal n killed it, or:

     64  invalid arguments, file or URL
     69  store unavailable, or access denied; or the job's success was not recorded
     71  operating system error
     75  lock held by another owner, or ticket in use (see --conflict-exit-code); or the
         job keeps failing, and its next attempt is not due
     79  lock lost, unless COMMAND failed by itself; --max-hold exceeded; stale ticket
     80  period missed: --start-within has passed, or the record is in the future or
         belongs to another schedule
    126  COMMAND not executable
    127  COMMAND not found`

// runOptions are the flags of run.
type runOptions struct {
	lockOptions

	name       string // empty with a ticket
	ttl        time.Duration
	minHold    time.Duration
	maxHold    time.Duration
	slots      int
	shared     bool
	skipIfDone time.Duration
	exportURL  bool

	period      period.Period
	scheduled   period.Time
	rerun       bool
	locks       []string
	startWithin time.Duration
	ticket      string
}

func newRun(code *int) *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Use:   "run [flags] NAME -- COMMAND [ARG...]",
		Short: "Hold a lock while a command runs",
		Long:  runLong,
		Example: `  interlock run nightly-report -- ./report.sh
  interlock run --wait 10m deploy -- make deploy
  LOCK_URL='redis://10.0.0.5:6379' interlock run --once-per 1h cron:mail -- mail-queue
  interlock run --once-per 'CRON_TZ=UTC 0 3 * * *' --lock db --wait 2h full-backup -- ./backup.sh
  interlock run --ticket "$TICKET" -- make deploy`,
		Args:       cobra.MatchAll(checkRunArgs, o.checkLocks),
		SuggestFor: []string{"lock", "exec"},
		RunE: func(cmd *cobra.Command, args []string) error {
			dash := cmd.ArgsLenAtDash()
			if dash > 0 {
				o.name = args[0]
			}
			if err := o.chooseStore(cmd); err != nil {
				return err
			}
			if err := o.check(cmd); err != nil {
				return misuse{cmd, err}
			}
			s, err := o.source()
			if err != nil {
				return misuse{cmd, err}
			}
			if cmd.Flags().Changed("ticket") {
				if err := checkTicket(cmd, o.ticket); err != nil {
					return err
				}
			}
			*code = o.run(cmd, s, args[dash:])
			return nil
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.Var(&singleURL{url: &o.url}, "url", "store URL, such as redis://host:6379 (default $LOCK_URL)")
	o.addFlags(cmd, oneLocker)
	f.Var(&o.wait, "wait", `how long to wait for the lock, such as 30s, or "forever" (default: try once)`)
	f.Var(&o.period, "once-per", "run once per period, such as 1h, 1d or 'CRON_TZ=Europe/Berlin 30 2 * * *'")
	f.Var(&o.scheduled, "scheduled", "with --once-per: run the period that contains this time (default now)")
	f.BoolVar(&o.rerun, "rerun", false, "with --once-per: run even if the period has succeeded, or the job is pausing after failures")
	f.StringArrayVar(&o.locks, "lock", nil, "with --once-per: also hold the lock of this `name`; repeat the flag for several")
	f.Var((*durationFlag)(&o.startWithin), "start-within", "with --once-per: do not start later than this into the period (exit code 80)")
	f.StringVar(&o.ticket, "ticket", "", "run under the lock of this ticket, and omit NAME")
	f.Var((*durationFlag)(&o.ttl), "ttl", "time to live: how long a dead holder blocks others (default 30s, or the URL's)")
	f.Var((*durationFlag)(&o.minHold), "min-hold", "keep the lock at least this long, even if COMMAND exits")
	f.Var((*durationFlag)(&o.maxHold), "max-hold", "terminate COMMAND after this timeout")
	f.Var((*durationFlag)(&o.skipIfDone), "skip-if-done", "after COMMAND succeeds, later runs with this flag skip it for this long")
	f.IntVarP(&o.conflictCode, "conflict-exit-code", "E", exitcode.Held, "exit code if the lock is held")
	f.BoolVar(&o.exportURL, "export-url", false, "pass LOCK_URL and LOCK_SECOND_URL to COMMAND, including passwords")
	f.BoolVarP(&o.shared, "shared", "s", false, "take a shared (read) lock, like flock -s")
	f.IntVar(&o.slots, "slots", 1, "use a semaphore with this many slots")
	f.StringVar(&o.owner, "owner", "", "label shown by status (default HOST:PID)")
	f.BoolVar(&o.json, "json", false, "log JSON to standard error")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "do not report that NAME is held or the job is done; warnings and missed periods still show")
	return cmd
}

const (
	runUsage    = "; usage: interlock run NAME -- COMMAND"
	ticketUsage = `; usage: interlock run --ticket "$TICKET" -- COMMAND`
)

func checkRunArgs(cmd *cobra.Command, args []string) error {
	if cmd.Flags().Changed("ticket") {
		if cmd.ArgsLenAtDash() != 0 || len(args) == 0 {
			return misuse{cmd, errors.New("expected a ticket, no lock name, and a command" + ticketUsage)}
		}
		return nil
	}
	usage := runUsage
	if strings.Contains(cmd.Flag("url").Value.String()+cmd.Flag("second-url").Value.String(), "?") {
		usage += "; put the URL in quotes if it has an '&'"
	}
	switch dash := cmd.ArgsLenAtDash(); {
	case len(args) == 0, dash == 0:
		return misuse{cmd, errors.New("missing lock name" + usage)}
	case dash < 0 && len(args) == 1:
		return misuse{cmd, errors.New("missing command" + usage)}
	case dash < 0: // checkDashes reports this, unless "--" is a flag's value
		return misuse{cmd, errors.New("missing -- before the command, or a flag's value before --" + usage)}
	case dash != 1:
		return misuse{cmd, fmt.Errorf("expected one lock name before --, got %d arguments%s", dash, cmp.Or(misplacedURL(args[:dash]), usage))}
	case len(args) == 1:
		return misuse{cmd, errors.New("missing command after --")}
	}
	return checkNames(cmd, args[:1])
}

// checkLocks checks the values of --lock.
func (o *runOptions) checkLocks(cmd *cobra.Command, _ []string) error {
	for _, name := range o.locks {
		// In "--lock $UNSET -q", the next flag becomes the name.
		flag, _, _ := strings.Cut(name, "=")
		long, isLong := strings.CutPrefix(flag, "--")
		if isLong && cmd.Flag(long) != nil || len(flag) == 2 && flag[0] == '-' && cmd.Flags().ShorthandLookup(flag[1:]) != nil {
			return misuse{cmd, fmt.Errorf("--lock: missing name before %s", flag)}
		}
	}
	if err := checkNames(cmd, o.locks); err != nil {
		return fmt.Errorf("--lock: %w", err)
	}
	return nil
}

// chooseStore sets the URLs, and the holds that they have and no flag overrides.
func (o *runOptions) chooseStore(cmd *cobra.Command) error {
	if err := o.resolve(cmd); err != nil {
		return err
	}
	if o.period.IsSet() || o.ticket != "" {
		o.ignoreMinHold = true
	} else if !cmd.Flags().Changed("min-hold") {
		o.minHold = o.duration("min_hold", 0)
	}
	if !cmd.Flags().Changed("max-hold") {
		o.maxHold = o.duration("max_hold", 0)
	}
	return nil
}

// check refuses flags that are out of range, or contradict each other.
func (o *runOptions) check(cmd *cobra.Command) error {
	for name, d := range map[string]time.Duration{"ttl": o.ttl, "min-hold": o.minHold, "max-hold": o.maxHold, "skip-if-done": o.skipIfDone, "start-within": o.startWithin} {
		if cmd.Flags().Changed(name) && d <= 0 {
			return fmt.Errorf("--%s must be positive, got %v", name, d)
		}
	}
	given := cmd.Flags().Changed
	for _, flag := range []string{"ticket", "once-per"} {
		for _, other := range []string{"once-per", "slots", "skip-if-done", "min-hold"} {
			if flag != other && given(flag) && given(other) {
				return fmt.Errorf("--%s cannot be combined with --%s", flag, other)
			}
		}
	}
	for _, flag := range []string{"ticket", "once-per", "slots", "skip-if-done"} {
		if o.shared && given(flag) {
			return fmt.Errorf("--shared cannot be combined with --%s", flag)
		}
	}
	switch {
	case !given("once-per") && (given("scheduled") || given("rerun")):
		return errors.New("--scheduled and --rerun require --once-per")
	case !given("once-per") && given("start-within"):
		return errors.New("--start-within requires --once-per; to limit the wait for a lock, use --wait")
	case !given("once-per") && given("lock"):
		return errors.New("--lock requires --once-per; to hold two locks without it: interlock run A -- interlock run B -- COMMAND")
	case o.entry != nil && o.entry.purpose == config.Correctness && (o.shared || o.slots != 1):
		return fmt.Errorf("%s is for correctness, but --shared and --slots give no fencing token: remove the flag, or use an entry for efficiency if an extra holder only wastes work", o.entry.label())
	case o.skipIfDone > 0 && o.slots != 1:
		return errors.New("--skip-if-done requires an exclusive lock: remove --slots")
	case o.skipIfDone > 0 && o.minHold > 0:
		return errors.New("--skip-if-done cannot be combined with --min-hold or min_hold, which would block the retry of a failed job")
	case o.maxHold > 0 && o.minHold > o.maxHold:
		return fmt.Errorf("--min-hold %v is longer than --max-hold %v", o.minHold, o.maxHold)
	}
	return o.checkConflictCode()
}

// source returns where the lock comes from.
func (o *runOptions) source() (lockSource, error) {
	switch {
	case o.ticket != "" && o.second != "":
		return nil, o.ticketInMove()
	case o.ticket != "":
		return &ticketSource{runOptions: o}, nil
	case o.period.IsSet():
		return newPeriodSource(o)
	}
	return &plainSource{runOptions: o}, nil
}
