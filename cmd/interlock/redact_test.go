//go:build unix

package main

import (
	"strings"
	"testing"
)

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
		if shown := withoutPassword(url) + urlsIn(url).redact(url) + serverOf(url); strings.Contains(shown, "XZQ") || !hasPassword(url) {
			t.Errorf("%q is shown as %q, or passed to COMMAND", url, shown)
		}
	}
}

func TestOrdinaryNamesAreNotRedacted(t *testing.T) {
	for _, name := range []string{"mail:ann@example.com", "https://example.com:8443/a?b=c"} {
		if got := withoutPassword(name); got != name {
			t.Errorf("%q is shown as %q", name, got)
		}
	}
}

func TestShownURL_HidesOnlySecrets(t *testing.T) {
	for url, want := range map[string]string{
		"redis://h?fencing=off":                                 "redis://h?fencing=off",
		"redis://app:XZQ@h/1?fencing=off&prefix=a:&ttl=5s":      "redis://app:xxxxx@h/1?fencing=off&prefix=a:&ttl=5s",
		"redis://h?sentinel_password=XZQ&master=m&token_base=7": "redis://h?sentinel_password=xxxxx&master=m&token_base=7",
		"postgres://h/db?password=XZQ&options=XZQ":              "postgres://h/db?password=xxxxx&xxxxx=xxxxx",
		"s3://KEY:XZQ@bucket/locks?region=eu-west-1":            "s3://KEY:xxxxx@bucket/locks?region=eu-west-1",
		"mongodb://h/db?w=1&authMechanismProperties=A:XZQ":      "mongodb://h/db?w=1&authMechanismProperties=xxxxx",
	} {
		if got := shownURL(url); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
	}
}
