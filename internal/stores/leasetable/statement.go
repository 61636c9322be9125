package leasetable

import (
	"context"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// drainInterval is the least time between two searches of the application's pool for a connection
// to the primary. Each may close all of that pool's idle connections.
const drainInterval = 5 * time.Second

// withConn calls f with a connection, and classifies its error. If the server is read-only, it
// calls f again with another connection. It returns when ctx ends, even if the driver does not,
// as lib/pq does not with a silent server. So f must not write to the caller's variables.
func (t *table) withConn[T any](ctx context.Context, f func(Conn) (T, error)) (T, error) {
	return t.run(ctx, atMostOnce, f)
}

// delivery says how often a statement may reach the server.
type delivery uint8

const (
	atMostOnce delivery = iota
	// repeatable statements get a second connection if theirs turns out to be closed.
	repeatable
)

func (t *table) run[T any](ctx context.Context, d delivery, f func(Conn) (T, error)) (T, error) {
	result, err := await.Call(ctx, func() (result T, err error) {
		for tries, limit := 1, 0; ; tries++ {
			m, err := t.pool.get(ctx)
			if err != nil {
				return result, err
			}
			if ctx.Err() != nil { // a driver may close the connection for that
				t.pool.put(m)
				return result, ctx.Err()
			}
			if err = t.rollBackInherited(ctx, m.Conn); err == nil {
				result, err = f(m.Conn)
			}
			switch class := t.dialect.classOf(err); {
			case class == classReadOnly:
				if t.pool.drop(m); limit == 0 {
					limit = t.triesForPrimary()
				}
				if tries < limit {
					continue
				}
			case class == classCommit, err != nil && m.TxStatus().needsCommit():
				t.pool.drop(m)
			case class == classOther:
				wasClosed := m.Broken() || hangup.Is(err)
				notSent := t.pool.shared == nil && errors.Is(err, sqldriver.ErrBadConn) // not every driver of an application keeps that promise
				t.pool.putFailed(m)
				if tries == 1 && (notSent || wasClosed && d == repeatable) {
					continue
				}
			default:
				m.used = time.Now()
				t.pool.put(m)
			}
			return result, err
		}
	}, nil)
	return result, t.classifyError(err)
}

// triesForPrimary returns how many connections a statement tries after a switchover. All idle
// connections of the application's pool may lead to the former primary.
func (t *table) triesForPrimary() int {
	if t.pool.shared != nil && t.drains.allow(drainInterval) {
		return t.pool.shared.Stats().Idle + 3
	}
	return 2
}

// queryOn returns the rows of a statement whose parameters are question marks.
func (t *table) queryOn[T any](ctx context.Context, conn Conn, scan func(Scanner) (T, error), statement string, args ...any) (rows []T, err error) {
	statement, args = t.bind(statement, args)
	err = conn.Query(ctx, func(row Scanner) error {
		value, err := scan(row)
		rows = append(rows, value)
		return err
	}, statement, args...)
	if err != nil {
		return nil, err
	}
	return rows, t.commit(ctx, conn, false)
}

// query is for statements that change no existing row.
func (t *table) query[T any](ctx context.Context, scan func(Scanner) (T, error), statement string, args ...any) ([]T, error) {
	return t.run(ctx, repeatable, func(conn Conn) ([]T, error) { return t.queryOn(ctx, conn, scan, statement, args...) })
}

func scanOne[T any](row Scanner) (value T, err error) {
	err = row.Scan(&value)
	return value, err
}

func (t *table) execOn(ctx context.Context, conn Conn, statement string, args ...any) (int64, error) {
	statement, args = t.bind(statement, args)
	changed, err := conn.Exec(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return changed, t.commit(ctx, conn, true)
}

func (t *table) exec(ctx context.Context, statement string, args ...any) error {
	_, err := t.withConn(ctx, func(conn Conn) (int64, error) { return t.execOn(ctx, conn, statement, args...) })
	return err
}

func (t *table) queryWithRetry[T any](ctx context.Context, scan func(Scanner) (T, error), statement string, args ...any) (rows []T, err error) {
	err = retryConflicts(ctx, func() (err error) {
		rows, err = t.query(ctx, scan, statement, args...)
		return err
	})
	return rows, err
}

func (t *table) execWithRetry(ctx context.Context, statement string, args ...any) error {
	return retryConflicts(ctx, func() error { return t.exec(ctx, statement, args...) })
}

// retryConflicts waits up to 5 s while another process writes to SQLite.
func retryConflicts(ctx context.Context, run func() error) error {
	pause := backoff.Exponential{Min: time.Millisecond, Max: 50 * time.Millisecond}
	for end := time.Now().Add(5 * time.Second); ; time.Sleep(pause.Next()) {
		if err := run(); !errors.Is(err, lease.ErrConflict) || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

var escapeString = strings.NewReplacer(`\`, `\\`, `'`, `''`)

// bind replaces the question marks of a statement for Postgres, with numbers or with literals.
func (t *table) bind(statement string, args []any) (string, []any) {
	if !t.dialect.numbered || len(args) == 0 {
		return statement, args
	}
	var b strings.Builder
	b.Grow(len(statement) + 2*len(args))
	for i, arg := range args {
		var before string
		before, statement, _ = strings.Cut(statement, "?")
		b.WriteString(before)
		switch text, isText := arg.(string); {
		case !t.literals:
			b.WriteString("$" + strconv.Itoa(i+1))
		case isText:
			b.WriteString("E'" + escapeString.Replace(text) + "'")
		default:
			fmt.Fprintf(&b, "(%d)", arg)
		}
	}
	if b.WriteString(statement); t.literals {
		return b.String(), nil
	}
	return b.String(), args
}

func list(item string, n int) string { return strings.Repeat(item+", ", n-1) + item }
