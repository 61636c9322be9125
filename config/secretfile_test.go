package config_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// loadBeside loads an entry from the folder $DIR, which also has the file "secret".
func loadBeside(t *testing.T, url, secret string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("DIR", dir)
	path := filepath.Join(dir, "locks.yaml")
	expect.OK(t, os.WriteFile(path, []byte("lockers:\n  a:\n    url: "+url), 0o600))
	expect.OK(t, os.WriteFile(filepath.Join(dir, "secret"), []byte(secret), 0o600))
	c, err := config.Load(path)
	return string(c.Lockers["a"].URL), err
}

func TestLoad_File_IsLikeAVariable(t *testing.T) {
	const login = "redis://:${file:${DIR}/secret}@h"
	t.Setenv("file", "")
	for _, c := range []struct{ url, secret, want string }{
		{login, "p@ss/${A}", "redis://:p%40ss%2F%24%7BA%7D@h"},
		{login, " a \n", "redis://:%20a%20@h"},
		{login, "a\n\n", "redis://:a%0A@h"},
		{login, "\uFEFFa\r\n", "redis://:a@h"},
		{login, "\xff\xfea\x00\r\x00\n\x00", "redis://:a@h"},
		{login, "\x00\xe9", "redis://:%00%E9@h"},
		{"redis://h?password=${file:secret}", "a&b\n", "redis://h?password=a%26b"},
		{"${file:secret}?prefix=a", "redis://:p%40@h?ttl=5s\n", "redis://:p%40@h?ttl=5s&prefix=a"},
		{"redis://:${NO_SUCH:-${file:secret}}@h", "a@", "redis://:a%40@h"},
		{"${file:secret}", strings.Repeat("a", 64<<10), strings.Repeat("a", 64<<10)},
		{"redis://${file:-secret}", "a", "redis://secret"},
		{"$${file:secret}", "a", "${file:secret}"},
	} {
		if got, err := loadBeside(t, c.url, c.secret); got != c.want || err != nil {
			t.Errorf("%s with %.40q: got %.40s, %v; want %.40s", c.url, c.secret, got, err, c.want)
		}
	}
}

func TestLoad_UnusableFile_ShowsNoContent(t *testing.T) {
	t.Setenv("PASSWORD", "hunter2")
	for _, c := range []struct{ url, secret, want string }{
		{"${file:none}", "", `line 3: locker "a": url: cannot use the file "none"`},
		{"${file:none:-hunter2}", "", `"none"`},
		{"${file:${PASSWORD}}", "", `"${PASSWORD}"`},
		{"${file:secret}", "", "empty"},
		{"${file:secret}", " \r\n", "empty"},
		{"${file:secret}", "hunter2" + strings.Repeat("a", 64<<10-6), "64 KB"},
		{"${file:.}", "", "not a regular file"},
		{"${file:}", "", "malformed"},
	} {
		_, err := loadBeside(t, c.url, c.secret)
		if !errors.Is(err, lock.ErrInvalid) || errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("%s: got %v, want only ErrInvalid", c.url, err)
		}
		if text := err.Error(); !strings.Contains(text, c.want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got %.200s, want %q and no secret", c.url, text, c.want)
		}
	}
}
