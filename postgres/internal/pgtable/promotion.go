package pgtable

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// watchInterval is how often watchTable checks whether the store holds locks.
const watchInterval = 300 * time.Millisecond

// watchTable polls the pool's hosts while the store holds locks, until ctx ends. It reports each
// promotion to the store.
func watchTable(ctx context.Context, pool *pgxpool.Config, s *leasetable.Store) {
	connector := pgconnect.New(pgconnect.LoginConfig(pool))
	connector.MarkOpened()
	defer connector.Close()
	var pollers sync.WaitGroup
	defer pollers.Wait()
	watch := &pgconnect.Watch{
		Connector: connector, Options: pgconnect.QueryOptions(),
		Go:       func(run func(context.Context)) { pollers.Go(func() { run(ctx) }) },
		IsUrgent: func() bool { return false },
		Check: func(ctx context.Context, conn *pgconn.PgConn, _ string, wasStandby bool) (bool, error) {
			if _, err := pgserver.PrimaryID(ctx, conn, ""); errors.Is(err, pgerr.ErrStandby) {
				return true, nil
			} else if err != nil || !wasStandby {
				return false, err
			}
			return false, s.FollowPromotion(func(statement, arg string) ([][]string, error) { return pgconnect.Query(ctx, conn, statement, arg) })
		},
	}
	for backoff.Sleep(ctx, watchInterval) {
		if !s.HoldsLocks() {
			continue
		}
		if len(connector.Addrs()) == 0 { // each login looks them up again
			connector.Resolve(ctx)
		}
		for _, addr := range connector.Addrs() {
			watch.Need(addr)
		}
	}
}
