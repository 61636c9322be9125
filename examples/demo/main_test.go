//go:build unix

package main

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestMain(m *testing.M) {
	ttl = 4 * time.Second // on a busy machine too, only the paused sellers lose their locks
	if os.Getenv(sellerEnv) != "" {
		main()
		return
	}
	expect.LongTestsByName()
	os.Exit(m.Run())
}

// run calls demo, which fails if a safe protection oversells, or an unsafe one does not.
func run(t *testing.T, lockURL, stockURL string, protections []protection) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	var out strings.Builder
	err := demo(ctx, &out, lockURL, stockURL, protections)
	t.Logf("\n%s", out.String())
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestDemo_Long(t *testing.T) {
	t.Parallel()
	out := run(t, "", "", protections)
	if want := `(?s)Refused: .*Accepted: .* a lock +32 +2 +0\n.*before the read +30 +0 +2\n.*make compare`; !regexp.MustCompile(want).MatchString(out) {
		t.Errorf("the output does not match %s", want)
	}
	if strings.Count(out, "\n") > 28 || regexp.MustCompile(`.{81}`).MatchString(out) {
		t.Error("the output does not fit 28 lines of 80 characters")
	}
}

// The same with other stores for the locks and the stock, chosen only by their URLs.
func TestSwapped_Long(t *testing.T) {
	t.Parallel()
	db := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	etcd := testserver.NeedEtcd(t, testserver.EtcdOptions{})
	run(t, etcd.URL(), db.URL(), []protection{protections[1], protections[4], protections[5]})
}

func TestDemo_LocksThatDoNotExpire_AreRefused(t *testing.T) {
	for _, url := range []string{"memory://x", "file://" + t.TempDir()} {
		if err := demo(t.Context(), t.Output(), url, "", protections); err == nil || !strings.Contains(err.Error(), "LOCK_URL") {
			t.Errorf("%s: %v", url, err)
		}
	}
}
