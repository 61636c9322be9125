//go:build unix

package e2e

import (
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestRunShared_TwoReaders_ExcludeWriter(t *testing.T) {
	t.Parallel()
	redis := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL() + "?fencing=counter"
	for name, s := range map[string]stores{"file": {url: fileURL(t)}, "redis": {url: redis}, "move": {redis, fileURL(t)}} {
		t.Run(name, func(t *testing.T) {
			hold := func(flags ...string) *process {
				return startWith(t, withEnv("LOCK_TOKEN=7", "LOCK_SECOND_URL="+s.second), s.url,
					append(flags, name, "--", "sh", "-c", `echo "$LOCK_SLOT${LOCK_TOKEN+ token}"; cat`)...)
			}
			first := hold("-s")
			first.expect("-1")
			second := hold("--shared", "--wait=forever")
			second.expect("-1")
			first.closeInput()
			first.mustEnd(0)
			for _, url := range []string{s.url, s.second} {
				if url != "" {
					start(t, url, name, "--", "true").mustEnd(exitcode.Held)
				}
			}
			writer := hold("--wait=forever")
			second.closeInput()
			writer.expect("0 token")
			hold("-s", "-E=9").mustEnd(9)
		})
	}
}

func TestRunShared_Nested_AdmitsOnlyReaders(t *testing.T) {
	t.Parallel()
	for inner, code := range map[string]int{"--shared": 0, "--shared=false": exitcode.Held} {
		startWith(t, withEnv(), fileURL(t), "-s", "n", "--", program, "run", inner, "n", "--", "true").mustEnd(code)
	}
}

func TestRunShared_MySQL_Refused_Long(t *testing.T) {
	t.Parallel()
	url := "mysql://root@" + testserver.NeedMariaDB(t).Addrs()[0]
	mustPrint(t, exitcode.Misuse, "mysql+table://", "run", "-s", "--url", url, "n", "--", "true")
	mustPrint(t, exitcode.Misuse, "no shared locks", "run", "-s", "--url", fileURL(t), "--second-url", url, "n", "--", "true")
}
