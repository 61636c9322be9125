package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/mysql"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start: func(context.Context) (*conformance.Server, error) {
			s := testserver.NeedMariaDB(t)
			admin, err := sql.Open("mysql", s.DSN())
			if err != nil {
				return nil, err
			}
			t.Cleanup(func() { _ = admin.Close() })
			holder := func(ctx context.Context, name string) (id sql.NullInt64, err error) {
				err = admin.QueryRowContext(ctx, "SELECT IS_USED_LOCK(?)", mysql.LockName(name)).Scan(&id)
				return id, err
			}
			return &conformance.Server{
				URL: "mysql://root@" + s.Addrs()[0], Pause: s.Pause, Resume: s.Resume, Kill: s.Kill, Restart: s.Restart,
				Login: func(ctx context.Context, user, password string) error {
					// The server starts without its tables of users, and reads them now.
					for _, statement := range []string{
						"FLUSH PRIVILEGES",
						"DROP USER IF EXISTS ''@localhost", // who stands for everybody of this host
						fmt.Sprintf("CREATE OR REPLACE USER '%s' IDENTIFIED BY '%s'", user, strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(password)),
					} {
						if _, err := admin.ExecContext(ctx, statement); err != nil {
							return err
						}
					}
					return nil
				},
				Steal: func(ctx context.Context, name string) error {
					id, err := holder(ctx, name)
					if err == nil && id.Valid {
						_, err = admin.ExecContext(ctx, fmt.Sprintf("KILL %d", id.Int64))
					}
					return err
				},
				Residue: func(ctx context.Context, name string) ([]string, error) {
					id, err := holder(ctx, name)
					if err != nil || !id.Valid {
						return nil, err
					}
					return []string{fmt.Sprintf("a lock of connection %d", id.Int64)}, nil
				},
			}, nil
		},
		SmallestPool: func(url string) string { return url },
		// The server knows connections, not holders, and ends a lock with its connection.
		Without: []string{"Owner", "Left", "Rejoin", "Waiters", "Break"},
	})
}
