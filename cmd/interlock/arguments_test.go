//go:build unix

package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/interlock-go/lock/cmd/interlock/internal/redact"
	"github.com/interlock-go/lock/internal/feature/period"
	"github.com/interlock-go/lock/internal/harness/bench"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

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
	out, err := command(t, "acquire", "--for=1h", "deploy").Output()
	expect.OK(t, err)
	ticket := strings.TrimSpace(string(out))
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
		} else if p, ok := f.Value.(*period.Period); ok {
			start := p.Next(time.Now())
			got = p.Next(start).Sub(start).String()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s --%s %q: got %q, want %q", cmd.Name(), f.Name, text, got, want)
		}
	}
}

func TestPasswordIsFoundInEveryURLForm(t *testing.T) {
	for _, url := range []string{
		"\uFEFF\"valkey://:XZQ@h\"\r\n", "'redis://h?db=1&password=XZQ'", "redis://h?sentinel_password=XZQ", "zk://app:XZQ@h",
		"mariadb://app:XZQ@tcp(h:1)/db", "mysql://app:XZQ@unix(/run/my.sock)/db", "app:XZQ@/db",
		"postgres://app:XZQ@%2Frun/db", "postgres://app:XZQ@/db?host=/run", "postgres:///db?sslpassword=XZQ",
		"jdbc:mysql://h/db?user=app&password1=XZQ", "host=h password = 'XZQ'", "Server=h;Pwd=XZQ",
		"s3://KEY:XZQ%2F+@bucket/locks", "s3://KEY:XZQ/XZQ@bucket", "s3://bucket?aws_secret_access_key=XZQ", "s3://bucket?region=r&sessionToken=XZQ",
		"mongodb://app:XZQ@h1,h2/db", "mongodb+srv://app:XZQ@h/db", "mongodb://h/db?tls=true&tlsCertificateKeyFilePassword=XZQ",
		"mongodb://h/db?authMechanismProperties=AWS_SESSION_TOKEN:XZQ", "mongodb://h/db?ssl_pem_passphrase=XZQ", "s3://bucket?sseCustomerKey=XZQ",
	} {
		if shown := redact.Name(url) + redact.URLsIn(url).Hide(url) + bench.ServerOf(url); strings.Contains(shown, "XZQ") || !redact.HasPassword(url) {
			t.Errorf("%q is shown as %q, or passed to COMMAND", url, shown)
		}
	}
}
