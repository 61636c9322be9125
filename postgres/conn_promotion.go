package postgres

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// A promoted standby grants every lock at once. So while the store holds a lock, a [pgconnect.Watch]
// polls the other addresses of the URL. The store ends its sessions if one of them leads to another
// primary, and one of these holds:
//
//  1. That server was a standby when it last answered, so it has been promoted.
//  2. The URL lists it before a session's server, so new connections go there.
//  3. A session is silent, so new connections may go there. Its own address is then polled too, and
//     the hosts are looked up again, because either may lead to the new primary by now.
//
// Silence alone ends no session, and neither does a second primary that no new connection would reach.

func (st *store) newWatch() *pgconnect.Watch {
	return &pgconnect.Watch{
		Connector: st.connector, Options: queryOptions(), Check: st.checkPromotion,
		Go:       func(run func(context.Context)) { st.bg.Go(func() { run(st.life) }) },
		IsUrgent: func() bool { return slices.ContainsFunc(st.pool.all(), (*session).isSilent) },
	}
}

// watchForPromotion is called at each tick of a session that holds locks. It does not block.
func (st *store) watchForPromotion(s *session, silent bool) {
	if silent && st.life.Err() == nil && st.resolving.CompareAndSwap(false, true) {
		st.bg.Go(func() {
			defer st.resolving.Store(false)
			st.connector.Resolve(st.life)
			backoff.Sleep(st.life, pgconnect.PollInterval)
		})
	}
	for _, addr := range st.connector.Addrs() {
		if addr != s.addr || silent {
			st.watch.Need(addr)
		}
	}
}

// checkPromotion applies the three rules to the server at addr.
func (st *store) checkPromotion(ctx context.Context, conn *pgconn.PgConn, addr string, wasStandby bool) (isStandby bool, err error) {
	sessions := st.pool.all() // before the question, since a later session may be with a later primary
	var writable string
	if len(sessions) > 0 {
		writable = sessions[0].writable
	}
	primary, err := primaryID(ctx, conn, writable)
	if errors.Is(err, errReplica) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	former := slices.DeleteFunc(sessions, func(s *session) bool { return s.server == primary })
	addrs := st.connector.Addrs()
	position := slices.Index(addrs, addr)
	isListedLater := func(s *session) bool { return position >= 0 && slices.Index(addrs, s.addr) > position }
	switch {
	case slices.ContainsFunc(former, (*session).isSilent):
		st.connector.TryFirst(addr)
	case wasStandby && len(former) > 0, slices.ContainsFunc(former, isListedLater):
		st.connector.TryFirst("") // the next session must be where a new process would connect
	default:
		return false, nil
	}
	stopUnlessOn(primary, former)
	return false, nil
}
