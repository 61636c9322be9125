//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// ticketFor returns a ticket of the lock name.
func ticketFor(t *testing.T, url, name string) string {
	t.Helper()
	out, errOut, code := look(t, "acquire", "--url", url, "--for=1h", name)
	if code != 0 || strings.Contains(errOut, "password") != (withoutPassword(name) != name) {
		t.Fatalf("acquire: exit code %d: %s", code, errOut)
	}
	return strings.TrimSpace(out)
}

// readArguments returns what a subcommand says of line, with arg in place of ARG. It opens no store.
func readArguments(line, arg string) error {
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "ARG", arg)
	}
	root := newRoot(new(int))
	for _, cmd := range root.Commands() {
		cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
			if cmd.Name() == "doctor" {
				_, _, err = doctorArgs(cmd, &stores{second: "memory://b"}, []string{"memory://a"}, args)
			}
			return err
		}
	}
	root.SetArgs(args)
	return root.Execute()
}

func TestArguments_EverySubcommand_ReadAlike(t *testing.T) {
	t.Setenv("LOCK_URL", "memory://x")
	ticket := ticketFor(t, "memory://x", "deploy")
	names := map[string]string{ // the argument, and what its error says
		"n": "", "a b,ü": "", "s3://shop/terraform.tfstate": "", "file:///etc/hosts": "", "https://example.com/": "",
		"ilk1_x": "", ticket[:len(ticket)-2]: "", strings.Repeat("n", 512): "", strings.Repeat("n", 513): "512",
		ticket: "its lock is named deploy", ticket + "\r\n": "is a ticket",
	}
	tickets := map[string]string{ticket: "", "deploy": "not the lock's name", "": "empty"}
	check := func(line string, cases map[string]string) {
		for arg, says := range cases {
			if err := readArguments(line, arg); (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) {
				t.Errorf("%s with %q: got %v, want %q", line, arg, err, says)
			}
		}
	}
	for _, cmd := range newRoot(new(int)).Commands() {
		if cmd.Hidden {
			continue
		}
		line := cmd.Name() + " ARG"
		if strings.Contains(cmd.Use, "-- COMMAND") {
			line += " -- true"
		}
		switch {
		case regexp.MustCompile(`NAME|PREFIX|JOB`).MatchString(cmd.Use):
			check(line, names)
		case strings.Contains(cmd.Use, "TICKET"):
			check(line, tickets)
		default:
			check(line, map[string]string{"n": "unexpected argument"})
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			switch kind, _ := pflag.UnquoteUsage(f); {
			case kind == "name":
				check(strings.Replace(line, "ARG", "n --"+f.Name+"=ARG", 1), names)
			case kind == "duration", f.Value.Set("90m") == nil && f.Value.Set("x") != nil:
				checkDurationFlag(t, cmd, f)
			}
			if err := readArguments(cmd.Name()+" --"+f.Name+"=ARG", "x"); err != nil && strings.Contains(err.Error(), "strconv") {
				t.Errorf("%s: %v", cmd.Name(), err)
			}
		})
	}
}

func checkDurationFlag(t *testing.T, cmd *cobra.Command, f *pflag.Flag) {
	t.Helper()
	for text, want := range map[string]string{
		"90m": "1h30m0s", "1.5d": "36h0m0s", "1w": "168h0m0s", " 1h 5min ": "1h5m0s",
		"45": "45s for seconds", "-1s": "not negative", "1M": "expected a duration", "": "expected a duration",
	} {
		err := f.Value.Set(text)
		got := f.Value.String()
		if err != nil {
			got = err.Error()
		} else if p, ok := f.Value.(*period); ok {
			got = p.every.String()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s --%s %q: got %q, want %q", cmd.Name(), f.Name, text, got, want)
		}
	}
}

func TestName_URLWithPassword_WorksAndIsHidden(t *testing.T) {
	t.Parallel()
	const name = "postgres://app:XZQ@127.0.0.1:1/shop"
	url := testserver.NeedRedis(t, testserver.RedisOptions{Own: true}).URL()
	ticket, second := ticketFor(t, url, name), fileURL(t)
	for _, c := range []struct {
		args string
		code int
	}{
		{`status "$2"`, 0},
		{`list --json "$2"`, 0},
		{`run "$2" -- true`, exitHeld},
		{`status "$3"`, exitMisuse},
		{`run --json --ticket="$3" -- true`, 0},
		{`extend --json --for 2h "$3"`, 0},
		{`break --yes "$2"`, 0},
		{`release "$3"`, exitLost},
		{`run --json --once-per 1d --scheduled 2020-01-01 "$2" -- "$0" status "$2"`, 0},
		{`doctor --url "$1" --second-url "$4" "$2"`, exitFindings},
		{`copy-records --second-url "$4" "$2"`, 0},
		{`forget "$2"`, 0},
	} {
		out, code := script(t, `LOCK_URL=$1 "$0" `+c.args, url, name, ticket, second)
		if code != c.code || strings.Contains(out, "XZQ") || !strings.Contains(out, withoutPassword(name)) {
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
		if code != exitMisuse || !strings.Contains(out, says) || strings.Contains(out, "RAN") {
			t.Errorf("%s: exit code %d, want %d and %q: %s", args, code, exitMisuse, says, out)
		}
	}
}
