//go:build unix

package e2e

import (
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

func TestRedlock_LoginForEachServer_NoOutputHasAPassword(t *testing.T) {
	const secret = "S3CR3T"
	var logins []string
	for _, password := range []string{"", secret + "-b", secret + "-c"} {
		r := testserver.NeedRedis(t, testserver.RedisOptions{Args: []string{"--requirepass", password}})
		logins = append(logins, ":"+password+"@"+r.Addr())
	}
	url := "redlock://" + strings.Join(logins, ",") + "?quarantine=off&node_timeout=1s"
	wrong := strings.ReplaceAll(url, secret, "x"+secret)
	const anyCode = -1
	for _, c := range []struct {
		args string
		code int
	}{
		{"run --url URL n -- env", 0},
		{"run --url " + fileURL(t) + " --second-url URL n -- env", 0},
		{"status --url URL n", anyCode},
		{"list --url URL", 0},
		{"doctor URL", anyCode},
		{"doctor --json URL", anyCode},
		{"bench --url URL --rounds=1 --for=1ms --ttl=1s", 0},
		{"run --url WRONG n -- true", exitcode.Unavailable},
		{"doctor WRONG", anyCode},
		{"run --url URL&prefix=a; n -- true", exitcode.Misuse},
		{"run URL -- true", exitcode.Misuse},
		{"status --url URL n URL --ttl=URL", exitcode.Misuse},
	} {
		out, errOut, code := look(t, strings.Fields(strings.NewReplacer("URL", url, "WRONG", wrong).Replace(c.args))...)
		if code != c.code && c.code != anyCode || strings.Contains(out+errOut, secret) {
			t.Errorf("%s: exit code %d, want %d and no password: %s%s", c.args, code, c.code, out, errOut)
		}
	}
}
