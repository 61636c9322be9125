package apitest

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/migrate"
)

// breakOnlyHolder breaks the lock "deploy", which must have one holder.
func breakOnlyHolder(t *testing.T, l lock.Locker) {
	t.Helper()
	all, err := lock.Inspect(t.Context(), l, "deploy")
	if err != nil || len(all) == 0 || !all[0].Detachable || len(all) > 1 && !all[1].Waits {
		t.Fatalf("Inspect: %+v, %v; want one holder, with a ticket", all, err)
	}
	expect.OK(t, lock.Break(t.Context(), l, all[0]))
}

func TestBreak_TicketUserIsCutOff_FreesAfterItsTTL(t *testing.T) {
	testPipeline(t, func(t *testing.T, p *pipeline) {
		step, stepConn := p.process(lock.TTL(4*time.Minute), lock.Grace(time.Minute))
		p.resume(step)
		stepConn.prefix.Store(new(""))
		operator, conn := p.process()
		breakOnlyHolder(t, operator)
		conn.prefix.Store(new("")) // an outage must not end the attempts
		time.Sleep(time.Minute)
		conn.prefix.Store(nil)
		time.Sleep(4*time.Minute - time.Second)
		p.wantLocks("deploy", "resume")
		time.Sleep(3 * time.Second)
		p.wantLocks()
	})
}

func TestBreak_TicketInMoveAndWaiterWithItsLabel_WaiterGetsTheLock(t *testing.T) {
	for _, oldFirst := range []bool{true, false} {
		testPipeline(t, func(t *testing.T, p *pipeline) {
			first, _ := p.process()
			second, err := lock.New(memstore.New())
			expect.OK(t, err)
			defer second.Close()
			if !oldFirst {
				first, second = second, first
			}
			both, err := migrate.Both(first, second)
			expect.OK(t, err)
			defer both.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			acquired := make(chan error, 1)
			go func() {
				_, err := both.Acquire(ctx, "deploy")
				acquired <- err
			}()
			time.Sleep(100 * time.Millisecond)
			breakOnlyHolder(t, both)
			expect.OK(t, <-acquired)
		})
	}
}

func TestBreak_HoldersLog_NamesBreak(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		l, err := lock.New(memstore.New(), lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		expect.OK(t, err)
		all, err := lock.Inspect(t.Context(), l, must(t, l).Name())
		expect.OK(t, err)
		expect.OK(t, lock.Break(t.Context(), l, all[0]))
		expect.OK(t, l.Close())
		if !strings.Contains(log.String(), `cause="revoked by Break"`) {
			t.Errorf("the log has %q", &log)
		}
	})
}
