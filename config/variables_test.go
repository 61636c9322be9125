package config_test

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// loadURL loads a file with one URL, in which ${VALUE} and ${file:value} have the same text.
func loadURL(t *testing.T, typed, value string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("VALUE", value)
	expect.OK(t, os.WriteFile(filepath.Join(dir, "value"), []byte(value+"\n"), 0o600))
	expect.OK(t, os.WriteFile(filepath.Join(dir, "locks.yaml"), []byte("lockers: {a: {purpose: efficiency, url: "+strconv.Quote(typed)+"}}"), 0o600))
	c, err := config.Load(filepath.Join(dir, "locks.yaml"))
	return string(c.Lockers["a"].URL), err
}

func TestLoad_TypoInVariableThatSelectsLocks_IsRefused(t *testing.T) {
	const word = "s3cret"
	for _, value := range []string{
		word + " ", " " + word, word + "\n", word + "\r\r", word + "\t", `"` + word + `"`, "'" + word + "'", "“" + word + "”", word + ";", word + ",",
		word + "\u200b", word + " # comment", word + "${X}", "$X-" + word, "%STAGE%", word + "%22", word + "?ttl=5s", word + "&ttl=5s",
	} {
		for _, variable := range []string{"${VALUE}", "${file:value}"} {
			for _, start := range []string{"redis://h?prefix=", "redis://:a@h?ttl=5s&amp;prefix=app:", "postgres://h/db?lock_prefix=", "redis://h?sentinel="} {
				_, err := loadURL(t, start+variable, value)
				named := errors.Is(err, lock.ErrInvalid) && strings.Contains(err.Error(), variable+" has") && strings.Contains(err.Error(), "keep today's locks")
				if !named || strings.Contains(err.Error(), word) {
					t.Errorf("%s%s with %q: got %v, want ErrInvalid with the variable, and without its value", start, variable, value, err)
				}
			}
		}
	}
	for _, typed := range []string{"etcd://h/shop/${VALUE}", "file://${VALUE}?ttl=5s"} {
		if _, err := loadURL(t, typed, "/prod;"); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "${VALUE} has") {
			t.Errorf("%s: got %v, want ErrInvalid with the variable", typed, err)
		}
	}
}

func TestLoad_OtherVariables_AreInserted(t *testing.T) {
	const odd = `"$A${B}?prefix=c,@d;"`
	encoded := url.QueryEscape(odd)
	for _, c := range []struct{ typed, value, want string }{
		{"redis://:${VALUE}@h?owner=${VALUE}&sentinel_password=${file:value}", odd, "redis://:" + encoded + "@h?owner=" + encoded + "&sentinel_password=" + encoded},
		{"redis://h?prefix=${VALUE}%22", "my bücher", "redis://h?prefix=my%20b%C3%BCcher%22"},
		{"redis://h?prefix=${VALUE}", "a&b=%41", "redis://h?prefix=a%26b%3D%2541"},
		{"etcd://h/${VALUE}", "shop \r", "etcd://h/shop"},
		{"etcd://h/${VALUE}", "a%3B?ttl=5s", "etcd://h/a%3B?ttl=5s"},
	} {
		if got, err := loadURL(t, c.typed, c.value); err != nil || got != c.want {
			t.Errorf("%s with %q: got %q, %v, want %q", c.typed, c.value, got, err, c.want)
		}
	}
}

func TestLoad_WholeURLEndsInWhiteSpace_TakesParameters(t *testing.T) {
	for _, typed := range []string{"${VALUE}?prefix=shop", "${file:value}?prefix=shop"} {
		if got, err := loadURL(t, typed, "redis://h?ttl=5s \r\n"); err != nil || got != "redis://h?ttl=5s&prefix=shop" {
			t.Errorf("%s: got %q, %v", typed, got, err)
		}
	}
}

func TestLoad_LoginForEachServer_EncodesOnlyTheLogins(t *testing.T) {
	t.Setenv("HOST", "h:6380")
	got, err := loadURL(t, "redlock://:${VALUE}@${HOST},${VALUE}:${file:value}@${HOST},:${VALUE}@${HOST}", "a,b@c")
	if want := "redlock://:a%2Cb%40c@h:6380,a%2Cb%40c:a%2Cb%40c@h:6380,:a%2Cb%40c@h:6380"; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
