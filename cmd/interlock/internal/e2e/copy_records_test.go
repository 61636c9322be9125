//go:build unix

package e2e

import (
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestCopyRecords_UnderJobsLock_NewStoreSkipsThePeriod(t *testing.T) {
	t.Parallel()
	old, next := fileURL(t), fileURL(t)
	check := func(code int, says, line string) {
		t.Helper()
		mustScript(t, code, says, `export LOCK_URL=$1 LOCK_SECOND_URL=$2?min_hold=1h; `+line, old, next)
	}
	const alone = `LOCK_SECOND_URL= "$0" run --once-per 1d --scheduled 2026-01-02 `
	check(0, "", alone+"a -- true && "+alone+"b -- true")
	check(exitcode.Free, "2026-01-02", `"$0" status a`)
	for range 2 { // neither status nor doctor copies
		check(exitcode.Findings, "has not reached file (second URL)", `"$0" doctor a`)
	}

	h := take(t, rival(t, old), "a")
	check(exitcode.Held, "b: copied", `exec "$0" copy-records a b`)
	check(exitcode.Findings, "has not reached file (first URL)", `"$0" doctor --url "$2" --second-url "$1" a`)
	if err := h.Release(expect.Context(t)); err != nil {
		t.Fatal(err)
	}
	check(exitcode.NoRecord, "typo: no record on either store\na: copied", `exec "$0" copy-records --wait 10s typo a`)
	check(0, `{"name":"a","result":"present","last_success":"2026-01-02T00:00:00Z"}`, `"$0" copy-records --json a`)
	check(0, "skipped", alone+`--url "$2" a -- false`)

	check(0, "removed", `"$0" forget a`)
	check(exitcode.NoRecord, "no record", `"$0" copy-records a`)
}

func TestCopyRecords_NowhereToCopy_IsMisuse(t *testing.T) {
	t.Parallel()
	advisory := testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
	mustPrint(t, exitcode.Misuse, "--second-url", "copy-records", "--url=memory://x", "n")
	mustPrint(t, exitcode.Misuse, "missing job name", "copy-records", "--url=memory://x", "--second-url=memory://y")
	mustPrint(t, exitcode.Misuse, "postgres+table", "copy-records", "--url=memory://x", "--second-url", advisory, "n")
	mustPrint(t, exitcode.Findings, "keeps no job records", "doctor", "--url=memory://x", "--second-url", advisory, "n")
}
