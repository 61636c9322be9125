package pginspect

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

const (
	// Reads at most this far apart share a connection.
	maxReadPause = 3 * time.Second
	// maxReaderAge limits how long a connection is reused, since it may lead to a server that is no longer the primary.
	maxReaderAge = 10 * time.Second
	// maxReaders is the most connections for reads at a time.
	maxReaders = 4
)

// reader pools connections for callers that poll pg_locks, such as leader.Watch. A login costs the
// server a process, and PgBouncer's only thread about 10 ms. An isolated read closes its connection.
type reader struct {
	turns chan struct{} // a semaphore of maxReaders

	mu       sync.Mutex
	lastRead driver.Instant
	idle     []*readerConn
}

type readerConn struct {
	*pgconn.PgConn
	opened driver.Instant
}

// Read runs a query that changes nothing, on a connection that holds no locks.
func (in *Inspector) Read(ctx context.Context, sql string, params ...string) ([][]string, error) {
	select {
	case in.reader.turns <- struct{}{}:
		defer func() { <-in.reader.turns }()
	case <-ctx.Done():
		return nil, pgerr.Classify(ctx.Err())
	}
	c, polls := in.reader.take()
	if c != nil {
		rows, err := in.readOn(ctx, c, polls, sql, params)
		if err == nil || ctx.Err() != nil { // else the connection may have broken while it was idle
			return rows, err
		}
	}
	pg, err := in.connector.Connect(ctx, pgconnect.QueryOptions())
	if err != nil {
		return nil, pgerr.ClassifyLogin(ctx, err)
	}
	return in.readOn(ctx, &readerConn{pg, driver.Now()}, polls, sql, params)
}

// readOn runs the query, and then closes c or keeps it for the next read.
func (in *Inspector) readOn(ctx context.Context, c *readerConn, keep bool, sql string, params []string) ([][]string, error) {
	rows, err := pgconnect.Query(ctx, c.PgConn, sql, params...)
	left := min(maxReadPause, c.opened.Add(maxReaderAge).Left(driver.Now()))
	if err != nil || !keep || left <= 0 {
		_ = c.Close(context.WithoutCancel(ctx)) // it holds no locks
		return rows, pgerr.Classify(err)
	}
	idle := &readerConn{c.PgConn, c.opened} // a new pointer, so that an earlier read's timer does not close it
	in.reader.put(idle)
	in.bg.Go(func() {
		select {
		case <-time.After(left):
		case <-in.life.Done():
		}
		in.reader.closeIfIdle(idle)
	})
	return rows, nil
}

// take returns an idle connection, if there is one, and whether the last read was recent.
func (r *reader) take() (c *readerConn, polls bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := driver.Now()
	polls = !r.lastRead.IsZero() && now.Sub(r.lastRead) < maxReadPause
	r.lastRead = now
	if last := len(r.idle) - 1; last >= 0 {
		c = r.idle[last]
		r.idle = r.idle[:last]
	}
	return c, polls
}

func (r *reader) put(c *readerConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.idle = append(r.idle, c)
}

func (r *reader) closeIfIdle(c *readerConn) {
	r.mu.Lock()
	i := slices.Index(r.idle, c)
	if i >= 0 {
		r.idle = slices.Delete(r.idle, i, i+1)
	}
	r.mu.Unlock()
	if i >= 0 {
		_ = c.Close(context.Background()) // it holds no locks
	}
}
