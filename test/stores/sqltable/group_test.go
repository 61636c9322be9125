package sqltest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Commits that meet STOP GROUP_REPLICATION fail with error 3100, and later ones find the server read-only.
func TestConfirm_GroupReplicationStops_Extra(t *testing.T) {
	d := startMySQL(t, testserver.MariaDBOptions{MySQL: true, Args: []string{
		"--log-bin=binlog", "--server-id=1", "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--report-host=127.0.0.1",
	}})
	d.exec(t, "INSTALL PLUGIN group_replication SONAME 'group_replication.so'",
		"SET GLOBAL group_replication_group_name = UUID()", "SET GLOBAL group_replication_bootstrap_group = ON",
		"SET GLOBAL group_replication_communication_stack = 'MYSQL'", // it opens no other port
		"SET GLOBAL group_replication_local_address = '"+d.server.(*testserver.MariaDB).Addrs()[0]+"'",
		"CHANGE REPLICATION SOURCE TO SOURCE_USER = 'root' FOR CHANNEL 'group_replication_recovery'")
	start := func() {
		d.exec(t, "START GROUP_REPLICATION")
		expect.Within(t, time.Minute, "a writable primary", func() bool { return d.count(t, "SELECT @@read_only") == 0 })
	}
	start()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	var held []*lock.Handle
	for i := range 3 {
		h := hold(t, open(t, d.url), fmt.Sprint(i), time.Hour)
		held = append(held, h)
		wg.Go(func() {
			for logged := false; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				switch err := h.Confirm(ctx); {
				case err == nil || ctx.Err() != nil:
				case !errors.Is(err, lock.ErrUnavailable):
					t.Error(err)
					return
				case !logged:
					logged = true
					t.Log(err)
				}
			}
		})
	}
	d.exec(t, "STOP GROUP_REPLICATION")
	wantError(t, held[0].Confirm(bounded(t)), lock.ErrUnavailable, "")
	start()
	for _, h := range held {
		expect.Within(t, time.Minute, "a renewal", func() bool { return h.Confirm(bounded(t)) == nil })
	}
}
