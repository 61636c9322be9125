//go:build unix

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

// paste runs line, and then the command that its output has after lead.
func paste(t *testing.T, lead, says, line string, args ...string) {
	t.Helper()
	out, _ := script(t, line, args...)
	_, rest, found := strings.Cut(out, lead+"interlock ")
	if !found {
		t.Fatalf("%s suggests no command:\n%s", line, out)
	}
	command, _, _ := strings.Cut(rest, "\n")
	mustScript(t, 0, says, `"$0" `+command)
}

func TestArguments_SuggestedCommand_WorksAsPrinted(t *testing.T) {
	t.Parallel()
	const name = `ann's "$job"`
	first, second := fileURL(t)+"?ttl=9s&owner=me", fileURL(t)
	paste(t, "try: ", "[staging][-h][][*]["+name+"]", `"$0" run --url "$1" deploy -q printf '[%s]' staging -h '' '*' "$2"`, first, name)
	paste(t, "try: ", first+"\n-1", `"$0" --url="$1" run --export-url -s deploy printenv LOCK_URL LOCK_SLOT`, first)

	future := time.Now().Add(72 * time.Hour).Truncate(24 * time.Hour)
	for _, c := range []struct{ line, lead, says string }{
		{`status --url "$1" "$3"`, "with: ", "removed"},
		{`run --url "$2" --second-url "$1" --once-per 1d "$3" -- true`, "with: ", "removed"},
		{`doctor "$1" --second-url "$2" "$3"`, "fix: ", "copied"},
	} {
		expect.OK(t, once.Do(expect.Context(t), rival(t, first), name, future, func(context.Context, once.Run) error { return nil }))
		paste(t, c.lead, c.says, `"$0" `+c.line, first, second, name)
	}
}

func TestArguments_NewUsersMistake_IsNamed(t *testing.T) {
	t.Parallel()
	const secret = "redis://:XZQ@127.0.0.1:1"
	for code, lines := range map[int]map[string]string{
		exitcode.Misuse: {
			`ls`:                              `unknown command "ls"; did you mean list? (`,
			`doctor nightly`:                  "needs --second-url",
			`unlock n`:                        "break or release?",
			`completion bahs`:                 "did you mean bash?",
			`run --wiat 1m n -- true`:         "did you mean --wait?",
			`run -wait 1m n -- true`:          "did you mean --wait?",
			`acquire --ttl 1h n`:              "did you mean --for?",
			`run --timeout 1m n -- true`:      "did you mean --wait or --max-hold?",
			`run n df -h`:                     "try: interlock run n -- df -h\n",
			`run n ls -la`:                    "try: interlock run n -- ls -la\n",
			`run --ticket ilk1_XZQ df -h`:     "missing -- before",
			`run n mysql -pXZQ`:               "missing -- before",
			`run n deploy --token XZQ`:        "missing -- before",
			`run --url ` + secret + ` n true`: "missing -- before",
			`release --url ` + secret + ` n`:  `interlock break --url "${URL:?}" --owner`,
			`run -- true`:                     "missing lock name",
			`run "$2" n -- true`:              "pass the store in --url",
			`status "$2" n`:                   "pass the store in --url",
			`list "$1" "$2"`:                  "pass the store in --url",
			`acquire --for 1m n -- true`:      "use interlock run",
			`bench "$1" "$2?tll=1s"`:          "URL 2: ",
			`doctor "$1" "$2?tll=1s"`:         "URL 2: ",
			`torture "$1" "$2"`:               "one store at a time",
			`torture nosuch://x`:              "unknown scheme",
		},
		exitcode.NotFound: {
			`run n -- --wait 1m true`: "go before --",
			`run n -- 'echo hi'`:      "sh -c",
		},
		exitcode.Findings: {
			`doctor "$1" "memory://x?ttl=1ms"`: "memory (URL 2) at x:\n! ",
			`status "$2"`:                      "read as a name",
			`forget "$2"`:                      "read as a name",
			`break -y "$2"`:                    "read as a name",
		},
		0: {
			`run n --help`:                         "Usage:",
			`run -q --url memory:// n -- true`:     "only in one process",
			`run --second-url memory:// n -- true`: "only in one process",
			`acquire --url memory:// --for 1m n`:   "only in one process",
			`list --url memory://`:                 "only in one process",
			`doctor memory://`:                     "only in one process",
		},
	} {
		for line, says := range lines {
			mustScript(t, code, says, `LOCK_URL=$1 "$0" `+line, fileURL(t), fileURL(t))
		}
	}
}

func TestSecondURL_ProblemOfOneStore_IsSaidOnce(t *testing.T) {
	t.Parallel()
	evicting := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, Args: []string{"--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"}}).URL()
	advisory := testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
	for line, says := range map[string]string{
		`doctor --second-url "$2"`:           "allkeys-lru",
		`copy-records --second-url "$3" a b`: "cannot keep a record",
		`run --second-url "$3" said-once -- sh -c 'LOCK_SECOND_URL= "$0" break -y --url "$1" said-once; sleep 20' "$0" "$3"`: "its session ended",
	} {
		if out, _ := script(t, `LOCK_URL=$1 "$0" `+line, fileURL(t), evicting, advisory); strings.Count(out, says) != 1 {
			t.Errorf("%s: want %q once:\n%s", line, says, out)
		}
	}
}
