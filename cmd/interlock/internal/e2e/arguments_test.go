//go:build unix

package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// ticketFor returns a ticket of the lock name.
func ticketFor(t *testing.T, url, name string) string {
	t.Helper()
	out, errOut, code := look(t, "acquire", "--url", url, "--for=1h", name)
	if code != 0 {
		t.Fatalf("acquire: exit code %d: %s", code, errOut)
	}
	return strings.TrimSpace(out)
}

func TestName_URLWithPassword_WorksAndIsHidden(t *testing.T) {
	t.Parallel()
	const name = "postgres://app:XZQ@127.0.0.1:1/shop"
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	h, err := rival(t, url).TryAcquire(t.Context(), name, lock.Detachable()) // the command refuses such a name
	expect.OK(t, err)
	ticket, err := h.Detach(expect.Context(t), time.Hour)
	expect.OK(t, err)
	second := fileURL(t)
	for _, c := range []struct {
		args string
		code int
	}{
		{`status "$2"`, 0},
		{`list --json "$2"`, 0},
		{`run "$2" -- true`, exitcode.Held},
		{`status "$3"`, exitcode.Misuse},
		{`run --json --ticket="$3" -- true`, 0},
		{`extend --json --for 2h "$3"`, 0},
		{`break --yes "$2"`, 0},
		{`release "$3"`, exitcode.Lost},
		{`run --json --once-per 1d --scheduled 2020-01-01 "$2" -- "$0" status "$2"`, 0},
		{`doctor --url "$1" --second-url "$4" "$2"`, exitcode.Findings},
		{`copy-records --second-url "$4" "$2"`, 0},
		{`forget "$2"`, 0},
	} {
		out, code := script(t, `LOCK_URL=$1 "$0" `+c.args, url, name, ticket, second)
		if code != c.code || strings.Contains(out, "XZQ") || !strings.Contains(out, redact.Name(name)) {
			t.Errorf("%s: exit code %d, want %d and the name without its password: %s", c.args, code, c.code, out)
		}
	}
	if out, code := script(t, `LOCK_URL=$1 "$0" list "$2"`, url, name); code != 0 || !strings.Contains(out, "read as a prefix") {
		t.Errorf("list with a store's URL: exit code %d: %s", code, out)
	}
}

func TestRun_WrongArguments_SaysWhatToWrite(t *testing.T) {
	t.Parallel()
	ticket := ticketFor(t, "memory://x", "deploy")
	for args, says := range map[string]string{
		`"$1"`:                                    `interlock run --ticket "$TICKET" --`,
		`--ticket deploy`:                         "interlock run NAME --",
		`--lock db n`:                             "--lock requires --once-per",
		`--start-within 1h n`:                     "--start-within requires --once-per",
		`--once-per 1d --start-within 0 n`:        "must be positive",
		`--once-per 1d --lock "" n`:               "--lock: empty name",
		`--once-per 1d --lock $UNSET -q n`:        "missing name before -q",
		`--once-per 1d --lock $UNSET --wait=1h n`: "missing name before --wait",
		`-s --once-per 1d n`:                      "--shared cannot",
		`-s --slots 2 n`:                          "--shared cannot",
		`-s --skip-if-done 1s n`:                  "--shared cannot",
		`-s --ticket "$1"`:                        "--shared cannot",
	} {
		out, code := script(t, `LOCK_URL=memory://x "$0" run `+args+` -- echo RAN`, ticket)
		if code != exitcode.Misuse || !strings.Contains(out, says) || strings.Contains(out, "RAN") {
			t.Errorf("%s: exit code %d, want %d and %q: %s", args, code, exitcode.Misuse, says, out)
		}
	}
}

func TestMisplacedURLShowsNoPassword(t *testing.T) {
	t.Parallel()
	check := func(line, url string) {
		args := strings.Fields(line)
		for i := range args {
			args[i] = strings.NewReplacer("URL", url, "STORE", "--url=memory://x").Replace(args[i])
		}
		if out, errOut, _ := look(t, args...); strings.Contains(out+errOut, "XZQ") {
			t.Errorf("interlock %q printed:\n%s%s", args, out, errOut)
		}
	}
	for _, line := range []string{
		"URL", "help URL", "completion URL", "completion bash URL", "__complete run -url=URL x", "man URL", "--version=URL",
		"bench URL", "bench STORE --html URL", "bench --rounds URL", "torture URL", "torture --seed URL",
		"run URL true", "run n URL", "run URL -- true", "run STORE n -- URL", "run --wait URL n -- true", "run -qURL",
		"run STORE --json --wait=1s --owner URL URL -- true", "run LOCK_URL=URL n", "run ---url=URL", //nolint:dupword // two arguments
		"status STORE URL", "list STORE URL", "list -n URL", "watch -url=URL n", "break --yes STORE URL", "doctor --json=URL",
	} {
		check(line, "redis://:XZQ@127.0.0.1:1")
	}
	for _, url := range []string{
		"redis://app:XZQ=\"ü\\ @/\nXZQ@127.0.0.1:1", "redis://XZQ@127.0.0.1:1", "redis//app:XZQ", "app:XZQ@127.0.0.1:1",
		"postgres://127.0.0.1:1/app?password=XZQ&XZQ", "host=127.0.0.1 password=XZQ", "app:XZQ@tcp(127.0.0.1:1)/app",
	} {
		for _, line := range []string{"URL", "run --json -url=URL", "run --url:URL", "run --ttl URL"} {
			check(line, url)
		}
	}
	check("status STORE URL", "redis://app:"+strings.Repeat("XZQ", 200)+"@127.0.0.1:1") // the error truncates it
}
