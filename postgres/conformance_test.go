package postgres

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestConformance(t *testing.T) { conform(t, false) }

func TestConformanceBehindPgBouncer_Long(t *testing.T) { conform(t, true) }

func conform(t *testing.T, pooled bool) {
	// The server knows of a holder only the name of its application, and ends a
	// session with its connection.
	without := []string{"Owner", "Rejoin", "Waiters", "Break"}
	if pooled {
		// The pooler has its own passwords. Server faults behind it take half a minute, and
		// scripts/soak tests them.
		without = append(without, "Login", "Pause", "Restart")
	}
	conformance.Run(t, conformance.Subject{
		Maintenance: true,
		Start: func(context.Context) (*conformance.Server, error) {
			s := own(t)
			admin := poolOf(t, s.URL())
			passwords(t, s)
			url := s.URL()
			if pooled {
				url = testserver.NeedPgBouncer(t, s, "session", "default_pool_size = 150", "max_client_conn = 1000").URL()
			}
			return &conformance.Server{
				URL: url, Pause: s.Pause, Resume: s.Resume, Kill: s.Kill, Restart: s.Restart,
				Login: func(ctx context.Context, user, password string) error {
					_, err := admin.Exec(ctx, fmt.Sprintf(`DO $$ BEGIN CREATE ROLE "%s" LOGIN; EXCEPTION WHEN duplicate_object THEN NULL; END $$`, user))
					if err == nil {
						_, err = admin.Exec(ctx, `ALTER ROLE "`+user+`" PASSWORD `+quote(password))
					}
					return err
				},
				Steal: func(ctx context.Context, name string) error {
					pids, err := locked(ctx, admin, name)
					if err != nil || len(pids) == 0 {
						return err
					}
					_, err = admin.Exec(ctx, "SELECT pg_terminate_backend($1)", pids[0])
					return err
				},
				Residue: func(ctx context.Context, name string) (left []string, err error) {
					pids, err := locked(ctx, admin, name)
					for _, pid := range pids {
						left = append(left, fmt.Sprintf("a lock of process %d", pid))
					}
					return left, err
				},
			}, nil
		},
		SmallestPool: func(url string) string { return url },
		WithAddr: func(url, addr string) (string, error) {
			return "postgres://postgres@" + addr + "/postgres?" + url[strings.IndexByte(url, '?')+1:], nil
		},
		ServerAddr: func(url string) (string, error) {
			hosts := strings.TrimPrefix(url, "postgres://postgres@")
			return hosts[:strings.IndexByte(hosts, '/')], nil
		},
		Without: without,
	})
}
