package storetest_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

func TestRun_StockOrNot_HasTheDocumentedLimits(t *testing.T) {
	for _, variable := range []string{"ETCD_URL", "ETCD_ADDR", "ZOOKEEPER_URL", "ZOOKEEPER_ADDR", "POSTGRES_URL"} {
		t.Setenv("INTERLOCK_"+variable, "") // a running server has its own limits
	}
	const month = 30 * 24 * time.Hour
	storetest.RunStock(t, hasTTLs(12*time.Second, 40*time.Second), storetest.ZooKeeper)
	storetest.Run(t, hasTTLs(1200*time.Millisecond, 2*time.Minute), storetest.ZooKeeper)
	storetest.RunStock(t, hasTTLs(2*time.Second, month), storetest.Etcd)
	hasConnections(t, storetest.StartStock(t, storetest.Postgres), "100")
	hasConnections(t, storetest.Start(t, storetest.Postgres), "200")
}

func hasTTLs(shortest, longest time.Duration) func(*testing.T, *storetest.Store) {
	return func(t *testing.T, s *storetest.Store) {
		if g := s.Locker(t).Guarantees(); g.MinTTL != shortest || g.MaxTTL != longest {
			t.Errorf("TTLs from %v to %v, want %v to %v", g.MinTTL, g.MaxTTL, shortest, longest)
		}
	}
}

func hasConnections(t *testing.T, s *storetest.Store, want string) {
	ctx := expect.Context(t)
	conn, err := pgx.Connect(ctx, s.ServerURL)
	expect.OK(t, err)
	defer conn.Close(ctx)
	var got string
	expect.OK(t, conn.QueryRow(ctx, "SHOW max_connections").Scan(&got))
	if got != want {
		t.Errorf("max_connections is %s, want %s", got, want)
	}
}
