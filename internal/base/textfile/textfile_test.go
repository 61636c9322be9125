package textfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func save(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "S3CR3T")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRead_AsEditorsSaveIt_ReturnsUTF8(t *testing.T) {
	for saved, want := range map[string]string{
		"":                         "",
		"é\r\n":                    "é\r\n",
		"\uFEFFé":                  "é",
		"\xFF\xFE\xE9\x00\n\x00":   "é\n",
		"\xFE\xFF\x00\xE9":         "é",
		"\xFF\xFE\x3D\xD8\x12\xDD": "🔒",
		"\xE9\x00\xFF":             "\xE9\x00\xFF", // a password may be binary
		"\uFEFF\xE9":               "\xE9",
	} {
		if got, err := Read(save(t, saved), KB); err != nil || string(got) != want {
			t.Errorf("%q: got %q and %v, want %q", saved, got, err, want)
		}
	}
}

func TestRead_Failure_NamesTheCauseButNotThePath(t *testing.T) {
	full := strings.Repeat("a", int(KB))
	if got, err := Read(save(t, full), KB); err != nil || string(got) != full {
		t.Errorf("at the limit: %d bytes, %v", len(got), err)
	}
	_, tooLarge := Read(save(t, full+"a"), KB)
	_, missing := Read(save(t, "")+".missing", KB)
	if !errors.Is(missing, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", missing)
	}
	for want, err := range map[string]error{"maximum of 1 KB": tooLarge, "": missing, "not a regular file": CheckRegular(t.TempDir())} {
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "S3CR3T") {
			t.Errorf("got %v, want %q and no path", err, want)
		}
	}
}
