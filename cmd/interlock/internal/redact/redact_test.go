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

func TestIsPublicURL_OnlyWithoutSecrets(t *testing.T) {
	for url, want := range map[string]bool{
		"redis://h?fencing=off&token_base=7":                    true,
		"postgres://app@h/db":                                   true,
		"redis://XZQ@h":                                         false,
		"redis://h?pasword=XZQ":                                 false,
		"redis://app:XZQ@h/1?fencing=off&prefix=a:&ttl=5s":      false,
		"redis://h?sentinel_password=XZQ&master=m&token_base=7": false,
		"postgres://h/db?password=XZQ":                          false,
		"postgres://h/db?options=XZQ":                           false,
		"s3://KEY:XZQ@bucket/locks?region=eu-west-1":            false,
		"mongodb://h/db?w=1&authMechanismProperties=A:XZQ":      false,
	} {
		if got := IsPublicURL(url); got != want {
			t.Errorf("%s: got %v, want %v", url, got, want)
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
