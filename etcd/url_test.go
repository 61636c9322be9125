package etcd

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

func keyPrefixOf(url string) (string, error) {
	u, err := driver.ParseURL(url)
	if err != nil {
		return "", err
	}
	_, o := parse(u)
	return o.keyPrefix(), u.Check()
}

func TestPrefixSpellings(t *testing.T) {
	for rest, want := range map[string]string{
		"":                                      "interlock/",
		"/shop":                                 "shop/",
		"//team/":                               "team/",
		"?prefix=shop":                          "shop/",
		"/?prefix=shop:":                        "shop:/",
		"?prefix=team/app":                      "team/app/",
		"?prefix=/team/":                        "/team/",
		"/shop/?prefix=shop":                    "shop/",
		"?leading_slash=true":                   "/interlock/",
		"?prefix=team&leading_slash=true":       "/team/",
		"/team?prefix=/team&leading_slash=true": "/team/",
	} {
		if got, err := keyPrefixOf("etcd://127.0.0.1" + rest); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", rest, got, err, want)
		}
	}
	for rest, want := range map[string]string{
		"/a?prefix=b":                         "prefix=NAME",
		"/team?prefix=/team/":                 "prefix=NAME",
		"?prefix=/a&leading_slash=false":      "prefix=/NAME/",
		"?prefix=":                            "empty",
		"?prefix=a~b":                         "invalid character",
		"?prefx=a":                            "prefix",
		"?prefix=" + strings.Repeat("a", 129): "maximum of 128",
	} {
		if _, err := keyPrefixOf("etcd://127.0.0.1" + rest); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want ErrInvalid with %q", rest, err, want)
		}
	}
}

func FuzzURL(f *testing.F) {
	for _, seed := range []string{"", "/a?prefix=b", "?prefix=/team/", "/%7E", ":1,[::1]/a?leading_slash=x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		const secret = "S3CR3T"
		prefix, err := keyPrefixOf("etcd://app:" + secret + "@127.0.0.1" + rest)
		if err != nil && strings.Contains(err.Error(), secret) && !strings.Contains(rest, secret) {
			t.Errorf("the error shows the password: %v", err)
		}
		if err == nil && strings.Contains(prefix, "~") {
			t.Errorf("prefix %q can overlap the queue of another", prefix)
		}
	})
}

// A key's value may come from another program.
func FuzzRecord(f *testing.F) {
	for _, seed := range []string{"", "10000 owner", "10000+2#1 a/ID@5:2! owner", "#+ @ "} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		slot.Taken{}.Add(string(value))
		if r := parseRecord(&mvccpb.KeyValue{Value: value, Lease: 10}); !strings.HasSuffix(string(value), r.owner) {
			t.Errorf("owner %q is not in %q", r.owner, value)
		}
	})
}
