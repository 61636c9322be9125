package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// The rules of scheduled jobs. No job shares its record, so no warning excuses a nil.
const (
	RuleOnce     Rule = "a period that has succeeded does not run again, and no other counts as done"
	RuleRecord   Rule = "a record never falls, and is a period that has succeeded"
	RuleOverlap  Rule = "of the jobs that have a lock in common, all but one have been told to stop"
	RuleStart    Rule = "a job runs the period that is due, and is told of its own lock"
	RuleDeadline Rule = "no period starts after its deadline, and none is missed before it or after its success"
)

const (
	jobName      = "job" // the history has the events of both jobs under it
	backupName   = "backup"
	furtherName  = "database" // one job takes it before its own lock, and the other after
	periodLength = 3 * time.Second
)

type schedule struct {
	name  string
	every time.Duration
}

var schedules = [...]schedule{{jobName, periodLength}, {backupName, 2 * periodLength}}

// periodLog is what has become of one job's periods. jobs.mu guards it.
type periodLog struct {
	runs      []time.Time // in the order in which they began
	succeeded []time.Time
	recorded  time.Time // the latest whose record the store has confirmed
}

// jobRun is one call of package once.
type jobRun struct {
	*jobCaller
	schedule

	log    *periodLog
	before time.Time // log.recorded before the call

	scheduled   time.Time // zero for the current period
	first, last time.Time // the periods that may run; they differ only for an early start
	further     bool
	within      time.Duration // 0 for no deadline

	ctx       context.Context // of the job's function; nil if that was not called
	place     int             // in log.runs
	succeeded bool
}

// seconds shows a period as the history shows times.
func (j *jobs) seconds(period time.Time) float64 { return period.Sub(j.history.began).Seconds() }

func (c *jobCaller) chooseJob() *jobRun {
	i := c.r.IntN(3) / 2
	c.mu.Lock()
	defer c.mu.Unlock()
	return &jobRun{jobCaller: c, schedule: schedules[i], log: &c.periods[i], before: c.periods[i].recorded}
}

// chooseCall sets the period and the rules of the call, and returns its options.
func (j *jobRun) chooseCall() []lock.Option {
	opts, now := j.options(), time.Now().UTC()
	if j.r.IntN(2) == 0 {
		j.scheduled = now.Add(j.skew).Truncate(j.every)
		j.first, j.last = j.scheduled, j.scheduled
	} else {
		j.first, j.last = now.Truncate(j.every), now.Add(j.every/10).Truncate(j.every)
		if !j.before.Before(j.first) {
			j.first = j.last
		}
	}
	if j.scheduled.IsZero() || j.r.IntN(2) == 0 {
		opts = append(opts, once.Every(j.every))
	}
	j.further = j.r.IntN(3) > 0 // as while the option is being deployed
	if j.further {
		opts = append(opts, once.Lock(furtherName))
	}
	if j.r.IntN(3) == 0 {
		j.within = time.Millisecond + j.upTo(j.every)
		opts = append(opts, once.StartWithin(j.within))
	}
	return opts
}

func (c *jobCaller) runPeriod(ctx context.Context) {
	do := once.Do
	if c.r.IntN(3) == 0 {
		do = once.TryDo
	}
	j := c.chooseJob()
	opts := j.chooseCall()
	err := do(ctx, c.locker, j.name, j.scheduled, j.run, opts...)
	c.history.note(jobName, "%s is through with the period %v of %s: %v", c.who, c.seconds(j.first), j.name, err)
	j.checkResult(err)
}

func (j *jobRun) run(ctx context.Context, run once.Run) error {
	j.history.note(jobName, "%s runs the period %v of %s; with %s: %v", j.who, j.seconds(run.Scheduled), j.name, furtherName, j.further)
	j.checkStart(ctx, run.Scheduled)
	j.checkRecord(run.Previous)
	time.Sleep(j.upTo(time.Second)) // whatever becomes of the locks
	j.mu.Lock()
	defer j.mu.Unlock()
	j.running = slices.DeleteFunc(j.running, func(other *jobRun) bool { return other == j })
	if j.r.IntN(3) == 0 {
		return errors.New("the job failed")
	}
	j.succeeded, j.log.succeeded = true, append(j.log.succeeded, run.Scheduled)
	return nil
}

// followsMiss reports whether the call was for the current period, has missed that, and period has become the current one.
func (j *jobRun) followsMiss(period time.Time) bool {
	return j.scheduled.IsZero() && j.within > 0 && time.Since(j.first) > j.within && period.Equal(time.Now().Truncate(j.every))
}

func (j *jobRun) checkStart(ctx context.Context, period time.Time) {
	switch h, _ := lock.FromContext(ctx); {
	case !period.After(j.before):
		j.fail(RuleOnce, jobName, "%s runs the period %v, and %v was recorded", j.who, j.seconds(period), j.seconds(j.before))
	case !period.Equal(j.first) && !period.Equal(j.last) && !j.followsMiss(period), j.scheduled.IsZero() && time.Now().Before(period), h.Name() != j.name:
		j.fail(RuleStart, jobName, "%s runs the period %v under %s, and %v of %s is due", j.who, j.seconds(period), h.Name(), j.seconds(j.first), j.name)
	case j.within > 0 && time.Since(period) > j.within:
		j.fail(RuleDeadline, jobName, "%s starts after %v, and had %v", j.who, time.Since(period), j.within)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, other := range j.running {
		if (other.name == j.name || other.further && j.further) && other.ctx.Err() == nil && ctx.Err() == nil {
			j.fail(RuleOverlap, jobName, "%s runs %s while %s runs %s", j.who, j.name, other.who, other.name)
		}
	}
	j.ctx, j.first, j.place = ctx, period, len(j.log.runs)
	j.running, j.log.runs = append(j.running, j), append(j.log.runs, period)
}

func (j *jobRun) checkResult(err error) {
	period, ran := j.first, j.ctx != nil
	if errors.Is(err, once.ErrMissed) && (ran || j.within == 0 || time.Since(period) < j.within || !period.After(j.before)) {
		j.fail(RuleDeadline, jobName, "%s was told %q, and %v was recorded", j.who, err, j.seconds(j.before))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	// A skip confirms nothing: it may have read a write that a failover then loses. The writer
	// must repeat that write, or report it.
	if j.succeeded && !errors.Is(err, once.ErrNotRecorded) {
		j.log.recorded = later(j.log.recorded, period)
	}
	switch {
	case err != nil:
	case !slices.ContainsFunc(j.log.succeeded, func(p time.Time) bool { return !p.Before(period) }):
		j.fail(RuleOnce, jobName, "%s was told that the period %v is done, which never succeeded", j.who, j.seconds(period))
	case ran && slices.ContainsFunc(j.log.runs[j.place+1:], func(p time.Time) bool { return !p.After(period) }):
		j.fail(RuleOnce, jobName, "the period %v, or an earlier one, ran after its success at %s", j.seconds(period), j.who)
	}
}

func (c *jobCaller) readRecord(ctx context.Context) {
	j := c.chooseJob()
	if last, err := once.Last(ctx, c.locker, j.name); err == nil {
		j.checkRecord(last)
	}
}

// checkRecord compares a record with the one that was confirmed before it was asked for.
func (j *jobRun) checkRecord(last time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if last.Before(j.before) || !last.IsZero() && !slices.ContainsFunc(j.log.succeeded, last.Equal) {
		j.fail(RuleRecord, jobName, "%s reads the record %v of %s, and %v was confirmed", j.who, j.seconds(last), j.name, j.seconds(j.before))
	}
}
