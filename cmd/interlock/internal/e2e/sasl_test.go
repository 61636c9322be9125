//go:build unix

package e2e

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// saslPassword needs percent-encoding in a URL. mustScript fails for any output with its XZQ.
const saslPassword = "XZQ/@ &XZQ"

// scriptCase has the arguments of mustScript.
type scriptCase struct {
	code       int
	says, line string
}

func TestSASL_DigestMD5_Long(t *testing.T) {
	t.Parallel()
	z := needSASL(t, testserver.ZooKeeperOptions{DigestUsers: map[string]string{"locker": saslPassword}})
	as := func(login string) string { return strings.Replace(z.URL(), "//", "//"+login+"@", 1) }
	plain, wrong := as(url.UserPassword("locker", saslPassword).String()), as("locker:XZQ")
	const mechanism = "&sasl=digest-md5"
	secret := saslFile(t, saslPassword+"\n")
	checkSASL(t, z, plain+mechanism, []scriptCase{
		{exitcode.Unavailable, "password", `"$0" run --url '` + wrong + mechanism + `' n -- true`},
		{exitcode.Unavailable, "password", `"$0" doctor '` + wrong + mechanism + `'`},
		{exitcode.Misuse, "sasl=digest-md5", `"$0" run --url '` + plain + `' n -- true`},
		{exitcode.Held, "holder", `PASSWORD='` + saslPassword + `' "$0" run ` + saslConfig(t, as("locker:${PASSWORD}")+mechanism) + ` n -- true`},
		{0, "no problems found", `"$0" doctor ` + saslConfig(t, as("locker:${file:"+secret+"}")+mechanism)},
	})

	// One server gets another password, as halfway through a rotation.
	odd := z.Members[2]
	jaas := filepath.Join(odd.Dir(), "jaas.conf")
	text, err := os.ReadFile(jaas)
	expect.OK(t, err)
	expect.OK(t, os.WriteFile(jaas, bytes.ReplaceAll(text, []byte(saslPassword), []byte("another")), 0o600))
	expect.OK(t, odd.Kill())
	expect.OK(t, odd.Restart())
	finding := regexp.MustCompile(`"message":"[^"]*` + regexp.QuoteMeta(odd.Addr()) + `.*password`)
	poll(t, "doctor finds the server that refuses the password", func() bool {
		out, code := script(t, `"$0" doctor --json "$1"`, plain+mechanism)
		if strings.Contains(out, "XZQ") {
			t.Fatalf("doctor shows the password:\n%s", out)
		}
		return code == exitcode.Findings && finding.MatchString(out)
	})
	mustScript(t, 0, "", `"$0" run --url "$1" --wait 20s n -- true`, plain+mechanism)
}

func TestSASL_Kerberos_Long(t *testing.T) {
	t.Parallel()
	kdc := testserver.NeedKDC(t, 0)
	z := needSASL(t, testserver.ZooKeeperOptions{KDC: kdc})
	keytab, err := kdc.Keytab(t.Context(), "locker")
	expect.OK(t, err)
	keys, err := os.ReadFile(keytab)
	expect.OK(t, err)
	_, err = kdc.Keytab(t.Context(), "locker") // which makes keys outdated
	expect.OK(t, err)
	cache := filepath.Join(t.TempDir(), "cache")
	expect.OK(t, kdc.Run(t.Context(), "kinit", "-c", cache, "-kt", keytab, "locker"))

	// Each login names the test's krb5.conf, because the machine's can name real servers.
	bare := z.URL() + "&sasl=gssapi"
	base := bare + "&krb5_conf=" + kdc.Config
	runWith := func(file string) string { return `"$0" run --url '` + base + "&keytab=" + file + `' n -- true` }
	checkSASL(t, z, base+"&keytab="+keytab, []scriptCase{
		// The parser's own error has the keys, so the whole text is checked.
		{exitcode.Misuse, "keytab: the file is damaged, or of another kind: give the path of a file that klist -k can read (see ", runWith(saslFile(t, string(keys[:len(keys)-10])))},
		{exitcode.Misuse, "keytab: no such file", runWith("XZQ-a-pasted-key")},
		{exitcode.Unavailable, "lacks the principal's current key", runWith(saslFile(t, string(keys)))},
		{exitcode.Misuse, "add sasl=gssapi", `"$0" run --url '` + z.URL() + "&keytab=" + keytab + `' n -- true`},
		{exitcode.Held, "holder", "KRB5_CONFIG=" + kdc.Config + " KRB5CCNAME=FILE:" + cache + ` "$0" run --url '` + bare + `' n -- true`},
		{exitcode.Held, "holder", "KEYTAB=" + keytab + ` "$0" run ` + saslConfig(t, base+"&keytab=${KEYTAB}") + ` n -- true`},
		{0, "no problems found", `"$0" doctor ` + saslConfig(t, base+"&ccache="+cache)},
	})
}

// needSASL starts three servers that require a login, and in which doctor finds nothing else.
func needSASL(t *testing.T, o testserver.ZooKeeperOptions) *testserver.ZooKeeper {
	t.Helper()
	o.Members, o.Durable, o.Settings = 3, true, []string{testserver.RequireSASL}
	return testserver.NeedZooKeeper(t, o)
}

// checkSASL runs what every mechanism must do, and then its own cases, while "holder" has the lock n.
func checkSASL(t *testing.T, z *testserver.ZooKeeper, store string, own []scriptCase) {
	t.Helper()
	holder := start(t, store, "--owner", "holder", "n", "--", "sh", "-c", "echo held; cat")
	holder.expect("held")
	old := fileURL(t)
	for _, c := range append([]scriptCase{
		{exitcode.Held, "holder", `"$0" run --url "$1" --json n -- true`},
		{0, "holder", `"$0" status --url "$1" n`},
		{0, "holder", `LOCK_URL=$1 "$0" list --json`},
		{0, "no problems found", `"$0" doctor "$1"`},
		{exitcode.Misuse, "sasl=", `"$0" run --url "$2" n -- true`},
		{exitcode.Findings, "sasl=", `"$0" doctor "$2"`},
		{exitcode.Unavailable, "FIPS", `GODEBUG=fips140=only "$0" run --url "$1" n -- true`},
		{exitcode.Unavailable, "FIPS", `GODEBUG=fips140=only "$0" doctor "$1"`},

		// The steps of a move.
		{0, "token_base suffices", `"$0" doctor --url "$3" --second-url "$4"`},
		{exitcode.Held, "holder", `"$0" run --url "$3" --second-url "$4" n -- true`},
		{0, "", `"$0" run --url "$3" --once-per 1000d job -- true`},
		{0, "", `"$0" run --url "$4" --second-url "$3" switch -- true`},
		{0, "copied", `"$0" copy-records --url "$4" --second-url "$3" job`},
		{0, "", `"$0" run --url "$4" --once-per 1000d job -- false`},
	}, own...) {
		mustScript(t, c.code, c.says, c.line, store, z.URL(), old, store+"&token_base=4000000000000000")
	}
	next := start(t, store, "--wait", "forever", "n", "--", "true")
	poll(t, "the second process waits", func() bool {
		out, _ := script(t, `"$0" status --url "$1" --json n`, store)
		return strings.Count(out, `"owner"`) == 2
	})
	holder.closeInput()
	for _, p := range []*process{holder, next} {
		if p.mustEnd(0); strings.Contains(p.errors(), "XZQ") {
			t.Errorf("run shows the password: %s", p.errors())
		}
	}
}

// saslConfig returns the flag for a config file with this URL.
func saslConfig(t *testing.T, store string) string {
	t.Helper()
	return "--config " + saslFile(t, fmt.Sprintf("lockers:\n  main:\n    url: %s\n    purpose: correctness\n", store))
}

func saslFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	expect.OK(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}
