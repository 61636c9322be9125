package redis

import (
	"context"
	"iter"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

var (
	_ driver.Inspector = (*store)(nil)
	_ checkup.Patient  = (*store)(nil)
)

// Inspect implements [driver.Inspector]. It returns at most a thousand waiters.
func (s *store) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	return s.keyspace.Inspect(ctx, s.conn.Redis, name)
}

// List implements [driver.Inspector].
func (s *store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return s.keyspace.List(ctx, s.conn.Redis, prefix)
}

// Revoke implements [driver.Inspector].
func (s *store) Revoke(ctx context.Context, e driver.Entry) error {
	return s.keyspace.Revoke(ctx, s.conn.Redis, e)
}

// Checkup implements [checkup.Patient].
func (s *store) Checkup(ctx context.Context) ([]checkup.Finding, error) { return s.conn.Checkup(ctx) }
