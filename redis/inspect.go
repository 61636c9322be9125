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
func (st *store) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	return st.keyspace.Inspect(ctx, st.conn.Redis, name)
}

// List implements [driver.Inspector].
func (st *store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return st.keyspace.List(ctx, st.conn.Redis, prefix)
}

// Revoke implements [driver.Inspector].
func (st *store) Revoke(ctx context.Context, e driver.Entry) error {
	return st.keyspace.Revoke(ctx, st.conn.Redis, e)
}

// Checkup implements [checkup.Patient].
func (st *store) Checkup(ctx context.Context) ([]checkup.Finding, error) { return st.conn.Checkup(ctx) }
