package pgsession

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
)

// The old primary cannot tell its clients of a promotion. So while an owner is Holding, a [pgconnect.Watch]
// polls the other addresses of the URL. The client ends its sessions if one of them leads to another
// primary, and one of these holds:
//
//  1. That server was a standby when it last answered, so it has been promoted.
//  2. The URL lists it before a session's server, so new connections go there.
//  3. A session is silent, so new connections may go there. Its own address is then polled too, and
//     the hosts are looked up again, because either may lead to the new primary by now.
//
// Silence alone ends no session, and neither does a second primary that no new connection would reach.

func (c *Client) newWatch() *pgconnect.Watch {
	return &pgconnect.Watch{
		Connector: c.connector, Options: pgconnect.QueryOptions(), Check: c.checkPromotion,
		Go:       func(run func(context.Context)) { c.bg.Go(func() { run(c.life) }) },
		IsUrgent: func() bool { return slices.ContainsFunc(c.all(), (*Session).checkSilent) },
	}
}

// watchForPromotion is called at each tick of a session whose owner is Holding. It does not block.
func (c *Client) watchForPromotion(s *Session, silent bool) {
	if silent && c.life.Err() == nil && c.resolving.CompareAndSwap(false, true) {
		c.bg.Go(func() {
			defer c.resolving.Store(false)
			c.connector.Resolve(c.life)
			backoff.Sleep(c.life, pgconnect.PollInterval)
		})
	}
	for _, addr := range c.connector.Addrs() {
		if addr != s.Addr || silent {
			c.watch.Need(addr)
		}
	}
}

// checkPromotion applies the three rules to the server at addr.
func (c *Client) checkPromotion(ctx context.Context, conn *pgconn.PgConn, addr string, wasStandby bool) (isStandby bool, err error) {
	sessions := c.all() // before the question, since a later session may be with a later primary
	var writable string
	if len(sessions) > 0 {
		writable = sessions[0].writable
	}
	primary, err := pgserver.PrimaryID(ctx, conn, writable)
	if errors.Is(err, pgerr.ErrStandby) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	former := slices.DeleteFunc(sessions, func(s *Session) bool { return s.Server.ID == primary })
	addrs := c.connector.Addrs()
	position := slices.Index(addrs, addr)
	isListedLater := func(s *Session) bool { return position >= 0 && slices.Index(addrs, s.Addr) > position }
	switch {
	case slices.ContainsFunc(former, (*Session).checkSilent):
		c.connector.TryFirst(addr)
	case wasStandby && len(former) > 0, slices.ContainsFunc(former, isListedLater):
		c.connector.TryFirst("") // the next session must be where a new process would connect
	default:
		return false, nil
	}
	stopUnlessOn(primary, former)
	return false, nil
}
