//go:build unix

package main

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestMain(m *testing.M) {
	shortTTL = 4 * time.Second // on a busy machine too, only the stopped sellers lose their locks
	if os.Getenv(sellerEnv) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// run calls demo, which fails if a safe way loses an update, or an unsafe one does not.
func run(t *testing.T, lockURL, stockURL string, ways []way) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	var out strings.Builder
	err := demo(ctx, &out, lockURL, stockURL, ways)
	t.Logf("\n%s", out.String())
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestDemo_Long(t *testing.T) {
	t.Parallel()
	if out := run(t, "", "", ways); !strings.Contains(out, "This proves: a lock alone sold 2 that") {
		t.Error("it does not say what it proves")
	}
}

// The same with other stores for the locks and the stock, chosen only by their URLs.
func TestSwapped_Long(t *testing.T) {
	t.Parallel()
	db := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	etcd := testserver.NeedEtcd(t, testserver.EtcdOptions{})
	run(t, etcd.URL(), db.URL(), []way{ways[1], ways[4], ways[5]})
}

func TestLocksThatDoNotRunOut(t *testing.T) {
	for _, url := range []string{"memory://x", "file://" + t.TempDir()} {
		if err := demo(t.Context(), os.Stdout, url, "", ways); err == nil || !strings.Contains(err.Error(), "LOCK_URL") {
			t.Errorf("%s: %v", url, err)
		}
	}
}
