//go:build unix

package file

import (
	"errors"
	"os"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestInspect_ReadersCannotBeRead_Fails(t *testing.T) {
	t.Parallel()
	s := newTestStore(t, t.TempDir())
	expect.OK(t, os.WriteFile(s.folder("stray"), nil, 0o600))
	for e, err := range s.List(t.Context(), "") {
		t.Errorf("List has %+v, %v for a file that is only named like a folder", e, err)
	}

	expect.OK(t, os.Symlink(s.folder("a"), s.folder("a"))) // unlike permissions, a loop stops root too
	if all, err := s.Inspect(t.Context(), "a"); !errors.Is(err, lock.ErrRefused) {
		t.Errorf("Inspect returned %+v, %v, want ErrRefused", all, err)
	}
	var last error
	for _, last = range s.List(t.Context(), "") {
		t.Log(last)
	}
	if !errors.Is(last, lock.ErrRefused) {
		t.Errorf("List ended with %v, want ErrRefused", last)
	}
}
