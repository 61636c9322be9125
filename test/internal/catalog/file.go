package catalog

import (
	"path/filepath"
	"testing"
)

func fileSetups() []Setup { return []Setup{{Name: "file", Page: "file", deploy: deployFile}} }

func deployFile(t testing.TB, _ Options) *Deployment {
	url := "file://" + filepath.Join(t.TempDir(), "locks")
	return &Deployment{URL: url, FencedURL: url}
}
