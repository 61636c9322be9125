package catalog

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// PagePath returns the path of a page in docs/backends, for a test anywhere in the repository.
func PagePath(page string) string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "docs", "backends")); err == nil {
			break
		}
	}
	return filepath.Join(dir, "docs", "backends", page+".md")
}

// Printed returns the matches of pattern in a file, which must have one.
func Printed(t testing.TB, path, pattern string) [][]string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(readFile(t, path), -1)
	if found == nil {
		t.Fatalf("nothing in %s matches %s", path, pattern)
	}
	return found
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

// editFile keeps the file's owner, which may be a server's user.
func editFile(t testing.TB, path string, edit func(text string) string) {
	t.Helper()
	must(t, os.WriteFile(path, []byte(edit(readFile(t, path))), 0o600))
}
