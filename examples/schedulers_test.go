package examples

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"

	"github.com/interlock-go/lock"
	gocronlocks "github.com/interlock-go/lock/examples/gocron"
	"github.com/interlock-go/lock/examples/robfigcron"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

// service has instances that schedule the job "mail". Virtual time begins at midnight UTC.
type service struct {
	t     *testing.T
	locks *locktest.Locker
	stops []func()
	log   strings.Builder
	err   error // that the job returns

	mu   sync.Mutex
	runs []string // the periods
}

func inService(t *testing.T, test func(*service)) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &service{t: t, locks: locktest.New(t)}
		defer log.SetOutput(log.Writer())
		log.SetOutput(&s.log) // slog's default logger writes there
		test(s)
	})
}

func (s *service) job(_ context.Context, r once.Run) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs = append(s.runs, r.Scheduled.Format(time.TimeOnly))
	return s.err
}

// startRobfig starts an instance whose zone is 20 minutes ahead of UTC, and so is not the host's.
func (s *service) startRobfig(spec string, opts ...lock.Option) {
	ctx, cancel := context.WithCancel(s.t.Context())
	c := cron.New(cron.WithSeconds(), cron.WithLocation(time.FixedZone("", 20*60)))
	s.stops = append(s.stops, cancel, func() { <-c.Stop().Done() })
	c.Start()
	id, err := robfigcron.Add(ctx, c, spec, s.locks.Another(), "mail", s.job, opts...)
	if all := c.Entries(); err != nil || len(all) != 1 || all[0].ID != id {
		s.t.Errorf("Add returned %v and %v, and left the entries %v", id, err, all)
	}
}

// startGocron starts an instance whose period is a minute.
func (s *service) startGocron(spec string, opts ...lock.Option) {
	scheduler, err := gocron.NewScheduler()
	expect.OK(s.t, err)
	s.stops = append(s.stops, func() { scheduler.Shutdown() })
	_, err = scheduler.NewJob(gocron.CronJob(spec, true), gocronlocks.Task(s.locks.Another(), "mail", time.Minute, s.job, opts...))
	expect.OK(s.t, err)
	scheduler.Start()
}

func (s *service) hold(name string) {
	_, err := s.locks.TryAcquire(s.t.Context(), name)
	expect.OK(s.t, err)
}

func (s *service) record(period time.Time) {
	expect.OK(s.t, once.TryDo(s.t.Context(), s.locks, "mail", period, func(context.Context, once.Run) error { return nil }))
}

// endAfter stops the instances after d. It checks the periods that ran, and a part of the log,
// which must be empty if logs is.
func (s *service) endAfter(d time.Duration, runs, logs string) {
	s.t.Helper()
	time.Sleep(d)
	for _, stop := range s.stops {
		stop()
	}
	if got := strings.Join(s.runs, " "); got != runs {
		s.t.Errorf("ran %q, want %q", got, runs)
	}
	if got := s.log.String(); !strings.Contains(got, logs) || logs == "" && got != "" {
		s.t.Errorf("logged %q, want %q", got, logs)
	}
}

func TestSchedulers_TroubleIsLogged(t *testing.T) {
	short := lock.MaxWait(time.Second)
	for adapter, start := range map[string]func(*service, string, ...lock.Option){"gocron": (*service).startGocron, "robfigcron": (*service).startRobfig} {
		for _, c := range []struct {
			name       string
			before     func(*service)
			opts       []lock.Option
			runs, logs string
		}{
			{"no trouble", func(*service) {}, []lock.Option{once.Lock("db"), once.StartWithin(time.Second)}, "00:01:00 00:02:00", ""},
			{"job fails", func(s *service) { s.err = errors.New("no mail server") }, nil, "00:01:00 00:02:00", "no mail server"},
			{"job fails with ErrHeld", func(s *service) { s.err = fmt.Errorf("outbox: %w", lock.ErrHeld) }, nil, "00:01:00 00:02:00", "outbox"},
			{"lock is held", func(s *service) { s.hold("mail") }, []lock.Option{short}, "", "held by"},
			{"further lock is held", func(s *service) { s.hold("db") }, []lock.Option{once.Lock("db"), short}, "", `\"db\"`},
			{"period is missed", func(s *service) { s.locks.Delay(time.Second) }, []lock.Option{once.StartWithin(time.Second)}, "", once.ErrMissed.Error()},
			{"record of another schedule", func(s *service) { s.record(time.Now().Add(-time.Second)) }, nil, "00:01:00 00:02:00", "foreign-record"},
		} {
			t.Run(adapter+"/"+c.name, func(t *testing.T) {
				inService(t, func(s *service) {
					c.before(s)
					start(s, "0 * * * * *", c.opts...)
					s.endAfter(150*time.Second, c.runs, c.logs)
				})
			})
		}
	}
}

func TestRobfigAdd_EveryRunsOncePerPeriod(t *testing.T) {
	inService(t, func(s *service) {
		for range 3 {
			time.Sleep(1500 * time.Millisecond)
			s.startRobfig("@every 6s")
		}
		s.endAfter(19*time.Second, "00:00:06 00:00:12 00:00:18", "")
	})
}

func TestRobfigAdd_TimeZoneGivesNoWarning(t *testing.T) {
	for spec, runs := range map[string]string{"@hourly": "00:40:00 01:40:00", "CRON_TZ=UTC @hourly": "01:00:00 02:00:00"} {
		inService(t, func(s *service) {
			s.startRobfig(spec)
			s.endAfter(150*time.Minute, runs, "")
		})
	}
}

func TestGocronTask_FrequentStartsRunOncePerPeriod(t *testing.T) {
	inService(t, func(s *service) {
		for range 3 {
			s.startGocron("*/2 * * * * *")
		}
		s.endAfter(151*time.Second, "00:00:00 00:01:00 00:02:00", "")
	})
}

func TestGocronTask_EarlyStartRunsNextPeriod(t *testing.T) {
	inService(t, func(s *service) {
		s.record(time.Now())
		s.startGocron("59 * * * * *")
		s.endAfter(150*time.Second, "00:01:00 00:02:00", "")
	})
}
