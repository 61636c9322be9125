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
	zone  *time.Location // of the schedulers
	stops []func()
	log   strings.Builder
	err   error // that the job returns

	mu   sync.Mutex
	runs []string // the periods
}

func inService(t *testing.T, test func(*service)) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &service{t: t, locks: locktest.New(t), zone: time.UTC}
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

// adapters start an instance.
var adapters = map[string]func(s *service, spec string, opts ...lock.Option) error{
	"gocron": (*service).startGocron, "robfigcron": (*service).startRobfig,
}

func (s *service) startRobfig(spec string, opts ...lock.Option) error {
	ctx, cancel := context.WithCancel(s.t.Context())
	c := cron.New(cron.WithLocation(s.zone))
	s.stops = append(s.stops, cancel, func() { <-c.Stop().Done() })
	c.Start()
	_, err := robfigcron.Add(ctx, c, spec, s.locks.Another(), "mail", s.job, opts...)
	return err
}

func (s *service) startGocron(spec string, opts ...lock.Option) error {
	scheduler, err := gocron.NewScheduler(gocron.WithLocation(s.zone))
	expect.OK(s.t, err)
	s.stops = append(s.stops, func() { scheduler.Shutdown() })
	scheduler.Start()
	_, err = scheduler.NewJob(gocronlocks.Job(spec, s.locks.Another(), "mail", s.job, opts...))
	return err
}

func (s *service) setZone(name string) {
	var err error
	s.zone, err = time.LoadLocation(name)
	expect.OK(s.t, err)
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
	for adapter, start := range adapters {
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
					expect.OK(s.t, start(s, "* * * * *", c.opts...))
					s.endAfter(150*time.Second, c.runs, c.logs)
				})
			})
		}
	}
}

func TestSchedulers_EveryRunsOncePerPeriod(t *testing.T) {
	for adapter, start := range adapters {
		t.Run(adapter, func(t *testing.T) {
			inService(t, func(s *service) {
				for range 3 {
					time.Sleep(1500 * time.Millisecond)
					expect.OK(s.t, start(s, "@every 6s"))
				}
				s.endAfter(19*time.Second, "00:00:06 00:00:12 00:00:18", "")
			})
		})
	}
}

func TestSchedulers_ZonesAndChangesOfTheClock(t *testing.T) {
	const spring, autumn, days = "2027-03-27 00:00", "2027-10-30 00:00", 72 * time.Hour
	for adapter, start := range adapters {
		for _, c := range []struct {
			name, zone, spec, from string
			lasts                  time.Duration
			runs                   string
		}{
			{"skipped time", "UTC", "CRON_TZ=Europe/Berlin 30 2 * * *", spring, days, "01:30:00 01:00:00 00:30:00"},
			{"repeated time", "UTC", "CRON_TZ=Europe/Berlin 30 2 * * *", autumn, days, "00:30:00 00:30:00 01:30:00"},
			{"skipped in the scheduler's zone", "Europe/Berlin", "30 2 * * *", spring, days, "01:30:00 01:00:00 00:30:00"},
			{"repeated in the scheduler's zone", "Europe/Berlin", "30 2 * * *", autumn, days, "00:30:00 00:30:00 01:30:00"},
			{"hourly in the repeated hour", "Europe/Berlin", "@hourly", "2027-10-30 23:30", 3 * time.Hour, "00:00:00 01:00:00 02:00:00"},
			{"hourly from a full hour", "Europe/Berlin", "@hourly", "2027-01-01 00:00", 150 * time.Minute, "01:00:00 02:00:00"},
			{"scheduler's zone", "Asia/Kathmandu", "@hourly", spring, 2 * time.Hour, "00:15:00 01:15:00"},
			{"expression's zone", "Asia/Kathmandu", "CRON_TZ=UTC @hourly", spring, 150 * time.Minute, "01:00:00 02:00:00"},
		} {
			t.Run(adapter+"/"+c.name, func(t *testing.T) {
				inService(t, func(s *service) {
					from, err := time.Parse("2006-01-02 15:04", c.from)
					expect.OK(s.t, err)
					time.Sleep(time.Until(from))
					s.setZone(c.zone)
					for range 3 {
						expect.OK(s.t, start(s, c.spec))
					}
					s.endAfter(c.lasts, c.runs, "")
				})
			})
		}
	}
}

func TestSchedulers_BadExpression_IsRefused(t *testing.T) {
	for adapter, start := range adapters {
		inService(t, func(s *service) {
			for _, spec := range []string{"", "0 30 2 * * *", "0 3 */2 * 1", "@every", "@every 0s", "TZ=Atlantis @daily"} {
				if err := start(s, spec); !errors.Is(err, lock.ErrInvalid) {
					s.t.Errorf("%s: %q gives %v, want ErrInvalid", adapter, spec, err)
				}
			}
			s.endAfter(72*time.Hour, "", "")
		})
	}
}
