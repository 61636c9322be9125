package leasetable

import (
	"context"
	"testing"

	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// missingConn is a connection whose updates find no row.
type missingConn struct {
	slowConn
	queries int
}

func (*missingConn) Exec(context.Context, string, ...any) (int64, error) { return 0, nil }

func (c *missingConn) Query(context.Context, func(Scanner) error, string, ...any) error {
	c.queries++
	return nil
}

func TestWrite_ChecksTheServerOnlyAfterRepeatedConflicts(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		conn := new(missingConn)
		table := &table{dialect: Postgres, readOnlyIf: "pg_is_in_recovery()", pool: newPool(Source{
			Size: 1, Close: func() {}, Connect: func(context.Context) (Conn, error) { return conn, nil },
		})}
		defer table.Close()
		for attempt, want := range []int{0, 0, 1} {
			receipts, err := table.Write(t.Context(), []lease.Change{{Key: "k", Version: "1", Attempt: attempt}})
			if err != nil || receipts[0].Version != "" {
				t.Fatalf("want a conflict, got %v, %v", receipts, err)
			}
			if conn.queries != want {
				t.Errorf("%d checks after attempt %d, want %d", conn.queries, attempt, want)
			}
		}
	})
}
