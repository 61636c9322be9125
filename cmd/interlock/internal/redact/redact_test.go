package redact

import (
	"strconv"
	"testing"
)

func TestOrdinaryNamesAreNotRedacted(t *testing.T) {
	for _, name := range []string{"mail:ann@example.com", "https://example.com:8443/a?b=c"} {
		if got := Name(name); got != name {
			t.Errorf("%q is shown as %q", name, got)
		}
	}
}

func TestURL_HidesOnlySecrets(t *testing.T) {
	for url, want := range map[string]string{
		"redis://h?fencing=off":                                 "redis://h?fencing=off",
		"redis://app:XZQ@h/1?fencing=off&prefix=a:&ttl=5s":      "redis://app:xxxxx@h/1?fencing=off&prefix=a:&ttl=5s",
		"redis://h?sentinel_password=XZQ&master=m&token_base=7": "redis://h?sentinel_password=xxxxx&master=m&token_base=7",
		"postgres://h/db?password=XZQ&options=XZQ":              "postgres://h/db?password=xxxxx&xxxxx=xxxxx",
		"s3://KEY:XZQ@bucket/locks?region=eu-west-1":            "s3://KEY:xxxxx@bucket/locks?region=eu-west-1",
		"mongodb://h/db?w=1&authMechanismProperties=A:XZQ":      "mongodb://h/db?w=1&authMechanismProperties=xxxxx",
	} {
		if got := URL(url); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
	}
}

func TestHide_QuotedOrTruncated_HidesPassword(t *testing.T) {
	const url = `redis://app:XZQ"XZQ@h`
	for text, want := range map[string]string{
		"open " + url:      "open redis://app:xxxxx@h",
		strconv.Quote(url): `"redis://app:xxxxx@h"`,
		"redis://app:XZ…":  "redis://app:xxxxx@…",
	} {
		if got := PasswordsIn(url).Hide(text); got != want {
			t.Errorf("%s is shown as %s, want %s", text, got, want)
		}
	}
}
