//go:build unix

package main

import "time"

// jobCase is one start of the job "job". Times are in UTC, and on 1 March 2000 unless they have a date.
type jobCase struct {
	name      string
	per       string // --once-per; 1h if empty
	flags     string // of the command; the library gets the same as options
	params    string // of the store's URL
	scheduled string
	start     string // 10:00 if empty
	record    string // before the start
	job       caseJob
	meanwhile meanwhile

	want    caseOutcome
	command caseOutcome   // if the command is documented to differ
	begins  string        // the second in which the job must begin
	within  time.Duration // from the start to the return
	says    string        // a part of the error, which -q must not hide
	status  string        // "job" of status --overdue afterwards
	process bool          // the case needs no clock, so the built command runs it too
}

// caseOutcome is what a start has led to.
type caseOutcome struct {
	result   string // see caseResults
	ran      string // the period
	record   string
	warnings string // the events, sorted
}

// caseJob is how the job ends. It works for ten seconds, unless it is told to stop.
type caseJob string

const (
	succeeds     caseJob = ""
	fails        caseJob = "fails"
	failsAsHeld  caseJob = "fails with its own ErrHeld"
	stopsQuietly caseJob = "returns nil if stopped"
)

const (
	monthlyInUTC  = "CRON_TZ=UTC @monthly"
	dailyInBerlin = "CRON_TZ=Europe/Berlin 30 2 * * *"
	nextCentury   = "2100-01-01 00:00"
)

var jobCases = []jobCase{
	// How the job ends.
	{name: "first run", want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00", status: "ok", process: true},
	{name: "job fails", record: "09:00", job: fails, want: caseOutcome{"failed", "10:00", "09:00", ""}, status: "overdue", process: true},
	{name: "job fails with its own ErrHeld", flags: "--wait=5m", job: failsAsHeld, want: caseOutcome{"held", "10:00", "", ""}, process: true},
	{name: "job is stopped", meanwhile: meanwhile{stopAt(4)}, want: caseOutcome{"stopped", "10:00", "", ""}, process: true},
	{name: "job is stopped and reports success", job: stopsQuietly, meanwhile: meanwhile{stopAt(4)},
		want: caseOutcome{"ok", "10:00", "10:00", ""}, command: caseOutcome{"ok", "10:00", "", "not-recorded"}, process: true},
	{name: "lock is lost", meanwhile: meanwhile{loseAt(4, "job")}, want: caseOutcome{"lost", "10:00", "", ""}, process: true},
	{name: "lock is lost and job reports success", job: stopsQuietly, meanwhile: meanwhile{loseAt(4, "job")},
		want: caseOutcome{"lost", "10:00", "10:00", ""}, command: caseOutcome{"lost", "10:00", "", ""}, process: true},
	{name: "job outlasts its period", per: "2s", want: caseOutcome{"ok", "10:00", "10:00", ""}},

	// What the record holds.
	{name: "earlier periods were left out", record: "06:00", want: caseOutcome{"ok", "10:00", "10:00", ""}, process: true},
	{name: "period is done", record: "10:00", want: caseOutcome{"ok", "", "10:00", ""}, within: time.Second, status: "ok", process: true},
	{name: "later period is done", scheduled: "08:00", record: "10:00", want: caseOutcome{"ok", "", "10:00", ""}, process: true},
	{name: "period in a time zone is done", per: dailyInBerlin, record: "01:30", want: caseOutcome{"ok", "", "01:30", ""}, status: "ok", process: true},
	{name: "rerun", flags: "--rerun --wait=5m", scheduled: "08:00", record: "10:00", want: caseOutcome{"ok", "08:00", "10:00", ""}, process: true},
	{name: "hourly record hides daily job", per: "24h", record: "09:00",
		want: caseOutcome{"missed", "", "09:00", ""}, status: "foreign", process: true},
	{name: "record of another time zone", per: dailyInBerlin, record: "02:30",
		want: caseOutcome{"missed", "", "02:30", ""}, status: "foreign", process: true},
	{name: "record of another schedule is nearest to this period", record: "09:45",
		want: caseOutcome{"missed", "", "09:45", ""}, says: "goes on at 2000-03-01T11:00", status: "foreign", process: true},
	{name: "early start and record of another schedule", start: "09:59:59", record: "09:15", want: caseOutcome{"ok", "10:00", "10:00", "foreign-record"}},
	{name: "early start and record is nearest to the next period", start: "09:59:59", record: "09:45", want: caseOutcome{"missed", "", "09:45", ""}},
	{name: "earlier record of another schedule", record: "09:15", want: caseOutcome{"ok", "10:00", "10:00", "foreign-record"}, status: "ok", process: true},
	{name: "record is a millisecond off", start: "10:05", record: "10:00:00.001", want: caseOutcome{"missed", "", "10:00:00.001", ""}},
	{name: "record is far ahead", record: nextCentury, want: caseOutcome{"missed", "", nextCentury, ""}, status: "future", process: true},
	{name: "record is one period ahead", record: "11:00", want: caseOutcome{"missed", "", "11:00", ""}, status: "future"},
	{name: "record is many short periods ahead", per: "2s", record: "10:00:40", want: caseOutcome{"ok", "", "10:00:40", "future-record"}},
	{name: "record is ahead and rerun", flags: "--rerun --wait=5m", record: nextCentury,
		want: caseOutcome{"ok", "10:00", nextCentury, "future-record"}, process: true},

	// When the start comes.
	{name: "late start", start: "10:40", record: "09:00", want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:40"},
	{name: "early start", per: "* * * * *", start: "09:59:59", record: "09:59", want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00"},
	{name: "early start with a short wait", flags: "--wait=2s", start: "09:59:40", record: "09:00", want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00"},
	{name: "early start of a monthly job", per: monthlyInUTC, start: "2000-02-29 23:59:55", record: "2000-02-01 00:00",
		want: caseOutcome{"ok", "00:00", "00:00", ""}, begins: "00:00"},
	{name: "early start and current period is not done", start: "09:59:59", record: "08:00", want: caseOutcome{"ok", "09:00", "09:00", ""}, begins: "09:59:59"},
	{name: "early start and next period is done", start: "09:59:59", record: "10:00", want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "early start with a given time", scheduled: "09:00", start: "09:59:59", record: "09:00", want: caseOutcome{"ok", "", "09:00", ""}, within: time.Second / 2},
	{name: "early start and rerun", flags: "--rerun --wait=5m", start: "09:59:59", record: "09:00", want: caseOutcome{"ok", "09:00", "09:00", ""}},
	{name: "early start is stopped", start: "09:59:50", record: "09:00", meanwhile: meanwhile{stopAt(4)}, want: caseOutcome{"stopped", "", "09:00", ""}, within: 5 * time.Second},
	{name: "early start and another host is earlier", start: "09:59:50", record: "09:00", meanwhile: meanwhile{otherRuns(2, 5, "10:00", "job")},
		want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "early start waits for the current period", flags: "--wait=5m", start: "09:59:59", meanwhile: meanwhile{otherRuns(-1, 20, "09:00", "job")},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "early start during an outage", flags: "--wait=5m", start: "09:59:59", record: "09:00", meanwhile: meanwhile{storeIs(storeDown, -1, 20)},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "early start on a slow store", start: "09:59:30.5", record: "09:00", meanwhile: meanwhile{storeIs(storeSlow, -1, 600)},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "start a quarter of a period early", per: "1m", start: "09:59:45", record: "09:59", want: caseOutcome{"ok", "", "09:59", ""}, within: time.Second},
	{name: "retry in the last minute of a day", per: "24h", start: "23:59", record: "00:00", want: caseOutcome{"ok", "", "00:00", ""}, within: time.Second},
	{name: "given time is seconds ahead", scheduled: "10:00", start: "09:59:55", want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "given time is far ahead", scheduled: nextCentury,
		want: caseOutcome{"ok", nextCentury, nextCentury, "wrong-time"}, command: caseOutcome{"invalid", "", "", ""}, process: true},
	{name: "given time is not of the schedule", scheduled: "09:10",
		want: caseOutcome{"ok", "09:10", "09:10", "wrong-time"}, command: caseOutcome{"ok", "09:00", "09:00", ""}, process: true},

	// What the store does meanwhile.
	{name: "store is down", meanwhile: meanwhile{storeIs(storeDown, -1, 600)}, want: caseOutcome{"unavailable", "", "", ""}},
	{name: "store is down for the whole wait", flags: "--wait=1m", record: "10:00", meanwhile: meanwhile{storeIs(storeDown, -1, 600)},
		want: caseOutcome{"unavailable", "", "10:00", ""}, within: 70 * time.Second},
	{name: "store returns during the wait", flags: "--wait=5m", meanwhile: meanwhile{storeIs(storeDown, -1, 45)}, want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "store returns and period is done", flags: "--wait=5m", record: "10:00", meanwhile: meanwhile{storeIs(storeDown, -1, 45)}, want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "job ends in a short outage", meanwhile: meanwhile{storeIs(storeDown, 5, 15)}, want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "job ends in an outage within the TTL", params: "ttl=10m", meanwhile: meanwhile{storeIs(storeDown, 9, 54)},
		want: caseOutcome{"ok", "10:00", "10:00", "not-recorded"}, within: time.Minute},
	{name: "job ends in an outage beyond the TTL", params: "ttl=2m", meanwhile: meanwhile{storeIs(storeDown, 9, 600)},
		want: caseOutcome{"unrecorded", "10:00", "", "not-recorded"}, within: 150 * time.Second},
	{name: "lock expires before the record is written", params: "ttl=15s", meanwhile: meanwhile{storeIs(storeDown, 9, 30)}, want: caseOutcome{"lost", "10:00", "10:00", ""}},
	{name: "stopped while the record is retried", params: "ttl=10m", meanwhile: meanwhile{storeIs(storeDown, 9, 500), stopAt(20)},
		want: caseOutcome{"unrecorded", "10:00", "", ""}, within: 45 * time.Second},
	{name: "stopped just before the store returns", params: "ttl=10m", meanwhile: meanwhile{storeIs(storeDown, 9, 22), stopAt(20)},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "record is refused", meanwhile: meanwhile{storeIs(writesRefused, -1, 600)}, want: caseOutcome{"unrecorded", "10:00", "", "not-counted"}, within: 11 * time.Second},
	{name: "one write is never answered", meanwhile: meanwhile{storeIs(writesHang, 9, 11)}, want: caseOutcome{"ok", "10:00", "10:00", ""}, within: time.Minute},
	{name: "store loses the record", start: "10:30", record: "10:00", meanwhile: meanwhile{forgetAt(-1)}, want: caseOutcome{"ok", "10:00", "10:00", ""}, process: true},

	// What other hosts do meanwhile.
	{name: "lock is held", meanwhile: meanwhile{otherHolds(-1, 600, "job")}, want: caseOutcome{"held", "", "", ""}, within: time.Second, process: true},
	{name: "lock is held and period is done", flags: "--wait=5m", record: "10:00", meanwhile: meanwhile{otherHolds(-1, 600, "job")},
		want: caseOutcome{"ok", "", "10:00", ""}, within: time.Second, process: true},
	{name: "lock is held and record is foreign", record: "09:15", meanwhile: meanwhile{otherHolds(-1, 600, "job")},
		want: caseOutcome{"held", "", "09:15", "foreign-record"}, process: true},
	{name: "lock is held for the whole wait", flags: "--wait=1m", meanwhile: meanwhile{otherHolds(-1, 600, "job")},
		want: caseOutcome{"held", "", "", ""}, within: 61 * time.Second},
	{name: "holder succeeds", flags: "--wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "job")}, want: caseOutcome{"ok", "", "10:00", ""}, within: 21 * time.Second},
	{name: "holder fails", flags: "--wait=5m", meanwhile: meanwhile{otherHolds(-1, 20, "job")}, want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00:20"},
	{name: "holder ran an earlier period", flags: "--wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "09:00", "job")}, want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "holder ran another schedule", per: "24h", flags: "--wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "job")},
		want: caseOutcome{"missed", "", "10:00", ""}},
	{name: "holder ran another schedule due at the same time", per: "24h", flags: "--wait=5m", start: "00:00", record: "2000-02-29 23:00",
		meanwhile: meanwhile{otherRuns(-1, 20, "00:00", "job")}, want: caseOutcome{"missed", "", "2000-02-29 23:00", ""}},
	{name: "holder has a wrong clock", flags: "--wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, nextCentury, "job")},
		want: caseOutcome{"missed", "", nextCentury, ""}},
	{name: "done just before the wait ends", flags: "--wait=1m", meanwhile: meanwhile{otherHolds(-1, 600, "job"), recordAt(59.9, "10:00")},
		want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "done during a short wait", flags: "--wait=5s", meanwhile: meanwhile{otherHolds(-1, 600, "job"), recordAt(2, "10:00")}, want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "done during an endless wait", flags: "--wait=forever", meanwhile: meanwhile{otherHolds(-1, 600, "job"), recordAt(20, "10:00")},
		want: caseOutcome{"ok", "", "10:00", ""}, within: 2 * time.Minute},
	{name: "foreign record just before the wait ends", per: "24h", flags: "--wait=1m", meanwhile: meanwhile{otherHolds(-1, 600, "job"), recordAt(59.9, "10:00")},
		want: caseOutcome{"missed", "", "10:00", ""}},
	{name: "rerun waits in vain", flags: "--rerun --wait=1m", record: "10:00", meanwhile: meanwhile{otherHolds(-1, 600, "job")}, want: caseOutcome{"held", "", "10:00", ""}},
	{name: "waiter is stopped", flags: "--wait=5m", meanwhile: meanwhile{otherHolds(-1, 600, "job"), stopAt(4)},
		want: caseOutcome{"stopped", "", "", ""}, within: 5 * time.Second},
	{name: "min_hold and job succeeds", params: "min_hold=1m", flags: "--lock=db", want: caseOutcome{"ok", "10:00", "10:00", ""}, within: 11 * time.Second, process: true},
	{name: "min_hold and job fails", params: "min_hold=1m", job: fails, want: caseOutcome{"failed", "10:00", "", ""}},
	{name: "min_hold and holder succeeds", params: "min_hold=1m", flags: "--wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "job")},
		want: caseOutcome{"ok", "", "10:00", ""}},

	// Further locks. "db" is taken before "job", and "mail" after it.
	{name: "further locks are free", flags: "--lock=mail --lock=db", want: caseOutcome{"ok", "10:00", "10:00", ""}, process: true},
	{name: "first lock is held", flags: "--lock=db", meanwhile: meanwhile{otherHolds(-1, 600, "db")}, want: caseOutcome{"held", "", "", ""}, says: `"db"`, process: true},
	{name: "last lock is held", flags: "--lock=mail", meanwhile: meanwhile{otherHolds(-1, 600, "mail")}, want: caseOutcome{"held", "", "", ""}, says: `"mail"`, process: true},
	{name: "last lock is held for the whole wait", flags: "--lock=mail --wait=1m", meanwhile: meanwhile{otherHolds(-1, 600, "mail")},
		want: caseOutcome{"held", "", "", ""}, says: `"mail"`, within: 61 * time.Second},
	{name: "one wait for all locks", flags: "--lock=db --wait=1m", meanwhile: meanwhile{otherHolds(-1, 40, "db"), otherHolds(-1, 80, "job")},
		want: caseOutcome{"held", "", "", ""}, within: 61 * time.Second},
	{name: "further lock is held and period is done", flags: "--lock=db", record: "10:00", meanwhile: meanwhile{otherHolds(-1, 600, "db")},
		want: caseOutcome{"ok", "", "10:00", ""}, process: true},
	{name: "another job has the further lock first", flags: "--lock=db --wait=5m", meanwhile: meanwhile{otherHolds(-1, 20, "db")},
		want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00:20"},
	{name: "holder has all locks", flags: "--lock=db", meanwhile: meanwhile{otherHolds(-1, 600, "db", "job")}, want: caseOutcome{"held", "", "", ""}, process: true},
	{name: "holder knows no further lock", flags: "--lock=db --wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "job")}, want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "done while a further lock is awaited", flags: "--lock=db --wait=1m", meanwhile: meanwhile{otherHolds(-1, 600, "db"), otherRuns(5, 20, "10:00", "job")},
		want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "wait between locks does not use up max_hold", flags: "--lock=db --wait=5m", params: "max_hold=25s", meanwhile: meanwhile{otherHolds(-1, 20, "job")},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "further lock is lost", flags: "--lock=db", meanwhile: meanwhile{loseAt(4, "db")},
		want: caseOutcome{"lost", "10:00", "", ""}, says: `"db"`, within: 5 * time.Second, process: true},
	{name: "further lock is lost during the wait", flags: "--lock=db --wait=5m", meanwhile: meanwhile{otherHolds(-1, 20, "job"), loseAt(4, "db")},
		want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "further lock is lost while the record is retried", flags: "--lock=db", params: "ttl=10m", meanwhile: meanwhile{storeIs(storeDown, 9, 54), loseAt(12, "db")},
		want: caseOutcome{"lost", "10:00", "10:00", "not-recorded"}, says: `"db"`},

	// The deadline for the start.
	{name: "job ends after the deadline", flags: "--start-within=10m", start: "10:09:59", want: caseOutcome{"ok", "10:00", "10:00", ""}},
	{name: "start after the deadline", flags: "--start-within=10m", start: "10:10:01", record: "09:00",
		want: caseOutcome{"missed", "", "09:00", ""}, status: "overdue", process: true},
	{name: "monthly job is installed mid-month", per: monthlyInUTC, flags: "--start-within=6h --wait=5m", start: "2000-03-15 10:00",
		want: caseOutcome{"missed", "", "", ""}, within: time.Second, status: "never", process: true},
	{name: "deadline has passed and period is done", flags: "--start-within=10m", start: "10:30", record: "10:00", want: caseOutcome{"ok", "", "10:00", ""}, process: true},
	{name: "deadline has passed for the given time", flags: "--start-within=10m", scheduled: "09:00", want: caseOutcome{"missed", "", "", ""}},
	{name: "deadline has passed and rerun", flags: "--start-within=10m --rerun --wait=5m", start: "10:30", want: caseOutcome{"ok", "10:00", "10:00", ""}, process: true},
	{name: "deadline has passed and lock is held", flags: "--start-within=10m", start: "10:30", meanwhile: meanwhile{otherHolds(-1, 600, "job")},
		want: caseOutcome{"held", "", "", ""}, says: "missed", process: true},
	{name: "deadline has passed and holder began in time", flags: "--start-within=10m", start: "10:10:01", meanwhile: meanwhile{otherHolds(-4, 600, "job")},
		want: caseOutcome{"held", "", "", ""}},
	{name: "earlier run hangs", per: "5s", meanwhile: meanwhile{otherHolds(-4, 600, "job")}, want: caseOutcome{"held", "", "", ""}, says: "held by"},
	{name: "earlier run hangs past the deadline", per: "5s", flags: "--start-within=2s --wait=3s", meanwhile: meanwhile{otherHolds(-4, 600, "job")},
		want: caseOutcome{"held", "", "", ""}, says: "was missed"},
	{name: "earlier run hangs with all locks", per: "5s", flags: "--start-within=2s --wait=3s --lock=db", meanwhile: meanwhile{otherHolds(-4, 600, "db", "job")},
		want: caseOutcome{"held", "", "", ""}, says: "was missed"},
	{name: "wait ends in time for the next period", per: "1m", flags: "--start-within=10s --wait=5m", meanwhile: meanwhile{otherHolds(-1, 65, "job")},
		want: caseOutcome{"ok", "10:01", "10:01", "missed-period"}},
	{name: "wait ends too late for the next period", per: "1m", flags: "--start-within=10s --wait=5m", meanwhile: meanwhile{otherHolds(-1, 75, "job")},
		want: caseOutcome{"missed", "", "", ""}},
	{name: "early start after a miss", flags: "--start-within=10s", start: "09:59:59", record: "08:00",
		want: caseOutcome{"ok", "10:00", "10:00", "missed-period"}, begins: "10:00"},
	{name: "early start while another host confirms the miss", flags: "--start-within=10s", start: "09:59:59", meanwhile: meanwhile{otherHolds(-0.1, 0.1, "job")},
		want: caseOutcome{"ok", "10:00", "10:00", "missed-period"}, begins: "10:00"},
	{name: "deadline has passed and further lock is held", flags: "--start-within=10m --lock=db", start: "10:30", meanwhile: meanwhile{otherHolds(-1, 600, "db")},
		want: caseOutcome{"missed", "", "", ""}, process: true},
	{name: "deadline has passed and held counts as success", flags: "--start-within=10m -E=0", start: "10:30", want: caseOutcome{"missed", "", "", ""}, process: true},
	{name: "holder fails after the deadline", flags: "--start-within=10s --wait=5m", meanwhile: meanwhile{otherHolds(-1, 20, "job")}, want: caseOutcome{"missed", "", "", ""}},
	{name: "holder succeeds after the deadline", flags: "--start-within=10s --wait=5m", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "job")},
		want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "holder of all locks succeeds after the deadline", flags: "--start-within=10s --wait=5m --lock=db", meanwhile: meanwhile{otherRuns(-1, 20, "10:00", "db", "job")},
		want: caseOutcome{"ok", "", "10:00", ""}},
	{name: "first lock is held past the deadline", flags: "--start-within=10s --wait=5m --lock=db", meanwhile: meanwhile{otherHolds(-1, 600, "db")},
		want: caseOutcome{"missed", "", "", ""}, within: 11 * time.Second},
	{name: "last lock is held past the deadline", flags: "--start-within=10s --wait=5m --lock=mail", meanwhile: meanwhile{otherHolds(-1, 600, "mail")},
		want: caseOutcome{"missed", "", "", ""}, within: 11 * time.Second},
	{name: "store is down past the deadline", flags: "--start-within=10s --wait=5m", meanwhile: meanwhile{storeIs(storeDown, -1, 20)}, want: caseOutcome{"missed", "", "", ""}},
	{name: "deadline and early start", flags: "--start-within=10s", start: "09:59:45", record: "09:00", want: caseOutcome{"ok", "10:00", "10:00", ""}, begins: "10:00"},
}

// caseConditions are combined in pairs. Their times differ wherever the order would decide the outcome.
var caseConditions = []jobCase{
	{name: "job fails", job: fails},
	{name: "period is done", record: "10:00"},
	{name: "record is foreign", record: "10:00:00.5"},
	{name: "record is ahead", record: "13:00"},
	{name: "late start", start: "10:30"},
	{name: "early start", start: "10:59:58.5"},
	{name: "given time", scheduled: "09:00"},
	{name: "rerun", flags: "--rerun --wait=50s"},
	{name: "deadline", flags: "--start-within=13s"},
	{name: "min_hold", params: "min_hold=1m"},
	{name: "stop", meanwhile: meanwhile{stopAt(4.25)}},
	{name: "lock is lost", meanwhile: meanwhile{loseAt(3.25, "job")}},
	{name: "further lock is lost", meanwhile: meanwhile{loseAt(2.25, "db")}},
	{name: "outage at the start", meanwhile: meanwhile{storeIs(storeDown, -1, 9.5)}},
	{name: "outage at the end", meanwhile: meanwhile{storeIs(storeDown, 9, 14)}},
	{name: "record is refused", meanwhile: meanwhile{storeIs(writesRefused, -1, 600)}},
	{name: "record is lost", meanwhile: meanwhile{forgetAt(0.75)}},
	{name: "holder succeeds", meanwhile: meanwhile{otherRuns(-3, 19, "10:00", "job")}},
	{name: "holder fails", meanwhile: meanwhile{otherHolds(-2, 23, "job")}},
	{name: "further lock is held", meanwhile: meanwhile{otherHolds(-1, 600, "db")}},
}
