package file_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/interlock-go/lock/conformance"
	_ "github.com/interlock-go/lock/file"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestConformance(t *testing.T) {
	expect.Slow(t)
	// There is no server, and the files stay.
	without := []string{"Network", "Pause", "Restart", "SmallestPool", "Login", "Residue", "Waiters"}
	if runtime.GOOS == "windows" { // which removes no open file
		without = append(without, "Steal")
	}
	conformance.Run(t, conformance.Subject{
		Start: func(context.Context) (*conformance.Server, error) {
			dir := t.TempDir()
			return &conformance.Server{
				URL: "file:///" + strings.TrimPrefix(filepath.ToSlash(dir), "/"),
				Steal: func(_ context.Context, name string) error {
					sum := sha256.Sum256([]byte(name))
					return os.Remove(filepath.Join(dir, hex.EncodeToString(sum[:])+".lock"))
				},
			}, nil
		},
		Without: without,
	})
}
